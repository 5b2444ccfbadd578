"""The parts of ops/drills/bad-day."""
