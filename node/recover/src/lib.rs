//! Offline recovery of a Weir cluster that lost its majority.
