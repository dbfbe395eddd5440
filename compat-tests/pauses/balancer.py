"""A TCP load balancer. It passes each connection to the first node that accepts it.

usage: balancer.py ADDRESS NODE...
"""

import asyncio
import contextlib
import sys


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    with contextlib.closing(sink), contextlib.suppress(OSError):
        while data := await source.read(1 << 16):
            sink.write(data)
            await sink.drain()


async def serve(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
    with contextlib.closing(to_client):
        for node in sys.argv[2:]:
            with contextlib.suppress(OSError):
                from_node, to_node = await asyncio.open_connection(*node.split(":"))
                await asyncio.gather(copy(from_client, to_node), copy(from_node, to_client))
                return


async def main() -> None:
    host, port = sys.argv[1].split(":")
    server = await asyncio.start_server(serve, host, int(port))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
