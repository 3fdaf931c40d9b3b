"""An interpreter for the socket filters of the guardian."""

import struct


def passes(program: bytes, frame: bytes) -> bool:
    """Run the classic BPF program on a frame, as the kernel does."""
    steps = list(struct.iter_unpack("=HBBI", program))
    at, value = 0, 0
    for _ in range(len(steps)):
        code, if_true, if_false, operand = steps[at]
        at += 1
        if code == 0x06:
            return bool(operand)
        if code == 0x15:
            at += if_true if value == operand else if_false
            continue
        size = {0x20: 4, 0x28: 2, 0x30: 1}[code]
        if operand + size > len(frame):
            return False
        value = int.from_bytes(frame[operand : operand + size], "big")
    raise AssertionError("the program does not end")
