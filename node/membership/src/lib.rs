//! Replica placement and membership changes of Weir.
