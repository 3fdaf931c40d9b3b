"""Health and eligibility: whether a node may lead."""
