//! An unfit leader hands over.
