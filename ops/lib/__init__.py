"""Code shared by the scripts in ops/bench and ops/drills."""
