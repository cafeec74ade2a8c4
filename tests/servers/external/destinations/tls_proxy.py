"""Ends TLS on one loopback port, and passes the bytes to another. Its certificate, cert.pem, is its own CA."""

import asyncio
import contextlib
import os
import ssl
import subprocess
import sys

home, outer, inner = sys.argv[1:]
os.chdir(home)
request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=broker"
subprocess.run(["openssl", *request.split(), "-addext", "subjectAltName=IP:127.0.0.1"], check=True)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("cert.pem", "key.pem")


async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


async def serve(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        answers, requests = await asyncio.open_connection("127.0.0.1", int(inner))
        await asyncio.gather(copy(reader, requests), copy(answers, writer))


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", int(outer), ssl=context)
    print('"listening"', flush=True)
    await server.serve_forever()


asyncio.run(main())
