"""The parts of ops/drills/apps."""
