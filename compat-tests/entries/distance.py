"""distance.py ONE_WAY_MS LISTEN=UPSTREAM...: relays TCP connections, and delays their bytes in both directions."""

import asyncio
import contextlib
import functools
import sys
import time

DELAY = float(sys.argv[1]) / 1000


async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # When each part is due. An empty part is the end.
    parts: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while (part := await parts.get())[1]:
            await asyncio.sleep(part[0] - time.monotonic())
            writer.write(part[1])
        writer.close()

    delivering = asyncio.create_task(deliver())
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 20):
            parts.put_nowait((time.monotonic() + DELAY, data))
    parts.put_nowait((0, b""))
    await delivering


async def accept(upstream: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    host, port = upstream.split(":")
    try:
        far_reader, far_writer = await asyncio.open_connection(host, port)
    except OSError:
        writer.close()
        return
    await asyncio.gather(pass_on(reader, far_writer), pass_on(far_reader, writer))


async def main() -> None:
    servers = []
    for route in sys.argv[2:]:
        listen, upstream = route.split("=")
        host, port = listen.split(":")
        servers.append(await asyncio.start_server(functools.partial(accept, upstream), host, port))
    print("ready", flush=True)
    await asyncio.gather(*(server.serve_forever() for server in servers))


asyncio.run(main())
