//! The registry's errors, with Confluent's codes.

use crate::schemas;

/// An `error_code`. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    LevelNotSet = 40408,
    ModeNotSet = 40409,
    IncompatibleSchema = 409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    ContextNotEmpty = 42211,
    StoreError = 50001,
    OutcomeUnknown = 50002,
    /// Its status is 503, so that clients retry.
    Unavailable = 50003,
}

impl Code {
    pub fn status(self) -> u16 {
        match self as u16 {
            _ if self == Self::Unavailable => 503,
            status @ ..1000 => status,
            code => code / 100,
        }
    }

    pub fn with(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub code: Code,
    pub message: String,
}

impl From<schemas::Error> for Error {
    fn from(error: schemas::Error) -> Self {
        match error {
            schemas::Error::Invalid(why) => Code::InvalidSchema.with(format!("Invalid schema: {why}")),
            schemas::Error::TooLarge(why) => Code::TooLarge.with(format!("The schema is too large: {why}")),
        }
    }
}
