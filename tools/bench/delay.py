"""Passes connections on from one local port to another, and delays all that the clients send.

usage: delay.py PORT TO_PORT MILLISECONDS
"""

import asyncio
import sys

port, to_port, milliseconds = map(int, sys.argv[1:])


async def relay(reader, writer, delay):
    clock = asyncio.get_running_loop().time
    # Its bound limits a connection's rate, as a window does.
    on_the_way = asyncio.Queue(64)

    async def receive():
        try:
            while data := await reader.read(1 << 18):
                await on_the_way.put((clock() + delay, data))
        finally:
            await on_the_way.put(None)

    async def deliver():
        while item := await on_the_way.get():
            due, data = item
            await asyncio.sleep(due - clock())
            writer.write(data)
            await writer.drain()
        writer.close()

    await asyncio.gather(receive(), deliver(), return_exceptions=True)


async def serve(client_reader, client_writer):
    reader, writer = await asyncio.open_connection("127.0.0.1", to_port)
    await asyncio.gather(relay(client_reader, writer, milliseconds / 1000), relay(reader, client_writer, 0))


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", port)
    await server.serve_forever()


asyncio.run(main())
