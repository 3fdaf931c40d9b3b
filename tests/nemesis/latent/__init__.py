"""Latent faults: does `quorumdog status` predict whether the next failover works?"""
