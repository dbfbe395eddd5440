//! The limits of a process hold from its start, and on every port.
