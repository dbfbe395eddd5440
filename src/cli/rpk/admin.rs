//! Finds the admin ports and the registries that rpk's flags name.

use super::Flags;
use crate::cli::hosts::ADMIN;
pub(super) use crate::cli::hosts::{Hosts as Admin, escaped};
use crate::cli::login;

impl Admin {
    pub(super) fn new(flags: &Flags) -> Result<Self, String> {
        Ok(Self::at(flags.admin()?, ADMIN, login::get().clone()))
    }

    pub(super) fn of_registry(flags: &Flags) -> Result<Self, String> {
        let (addresses, login) = flags.registry()?;
        Ok(Self::at(addresses, "schema registry; see -X registry.hosts and registry.tls.ca", login))
    }
}
