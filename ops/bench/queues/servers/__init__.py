"""Starts three nodes of each system."""
