"""Serialization of frames, messages, datagrams and stored records. No I/O."""
