//! What an operator sees of an unfit node.
