"""Checks a password by logging in, because Kafka exposes neither passwords nor their hashes."""

import hmac
import os
from base64 import b64decode, b64encode
from hashlib import pbkdf2_hmac, sha512
from struct import pack, unpack

from kafka import Client, Refused
from listeners import ENCRYPTED, for_clients

DENIED = 58


def accepts_password(password):
    """Tries a SCRAM (RFC 5802) login as `app` on the local broker."""
    port, protocol = for_clients()["OUTSIDE"]
    client = Client(listener=(port, protocol == ENCRYPTED))
    # SaslHandshake, which does not support the flexible encoding.
    client.socket.sendall(pack(">ihhihh13s", 25, 17, 1, 0, -1, 13, b"SCRAM-SHA-512"))
    client.read(*unpack(">i", client.read(4)))
    first = f"n=app,r={os.urandom(16).hex()}"
    try:
        challenge = client.call("SaslAuthenticate", text=f"n,,{first}")["text"]
        nonce, salt, rounds = (it[2:] for it in challenge.split(",")[:3])
        salted = pbkdf2_hmac("sha512", password.encode(), b64decode(salt), int(rounds))
        key, last = hmac.digest(salted, b"Client Key", "sha512"), f"c=biws,r={nonce}"
        mask = hmac.digest(sha512(key).digest(), f"{first},{challenge},{last}".encode(), "sha512")
        proof = b64encode(bytes(one ^ other for one, other in zip(key, mask))).decode()
        client.call("SaslAuthenticate", text=f"{last},p={proof}")
    except Refused as error:
        if error.code != DENIED:
            raise
        return False
    return True
