"""Compares echo calls between two Python processes with Datacake and with grpcio. bench-python-rpc runs it.

Both libraries send the same bytes without a codec, in plain text over one loopback connection. The CPU time per call is
the sum of the client and the server process, including their native threads.
"""
import argparse
import asyncio
import concurrent.futures
import contextlib
import functools
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

REQUEST = bytes(64)
THREADS = 32  # Both blocking servers have this many worker threads at most.
WARM_UP_S = 0.2
CASES = [("blocking", 1), ("blocking", 16), ("asyncio", 1), ("asyncio", 64)]
LIBRARIES = ("datacake", "grpcio")


def echo(request: bytes, context: object = None) -> bytes:
    return request


async def echo_async(request: bytes, context: object = None) -> bytes:
    return request


def report_cpu(address: str) -> None:
    """Print the server's address, and then its CPU time for each line of the standard input."""
    print(address, flush=True)
    for _ in sys.stdin:
        print(time.process_time(), flush=True)


async def serve(library: str, style: str) -> None:
    handler = echo if style == "blocking" else echo_async
    if library == "datacake":
        import datacake  # type: ignore

        service = datacake.Service("bench", threads=THREADS)
        service.method(handler, name="echo")
        async with datacake.aio.Node(1) as node:
            await node.add_service(service)
            await asyncio.to_thread(report_cpu, node.address)
        return
    import grpc  # type: ignore

    handlers = [grpc.method_handlers_generic_handler("bench", {"echo": grpc.unary_unary_rpc_method_handler(handler)})]
    server = (grpc.server(concurrent.futures.ThreadPoolExecutor(THREADS), handlers) if style == "blocking"
              else grpc.aio.server(handlers=handlers))
    port = server.add_insecure_port("127.0.0.1:0")
    if style == "blocking":
        server.start()
        report_cpu(f"127.0.0.1:{port}")
        server.stop(0)
    else:
        await server.start()
        await asyncio.to_thread(report_cpu, f"127.0.0.1:{port}")
        await server.stop(0)


async def connect(library: str, style: str, address: str, stack: contextlib.AsyncExitStack) -> Callable[[bytes], Any]:
    if library == "grpcio":
        import grpc

        options = [("grpc.enable_http_proxy", 0)]
        channel = (stack.enter_context(grpc.insecure_channel(address, options)) if style == "blocking"
                   else await stack.enter_async_context(grpc.aio.insecure_channel(address, options)))
        return channel.unary_unary("/bench/echo")
    import datacake

    node: Any
    if style == "blocking":
        node = stack.enter_context(datacake.Node(2, seeds=[address]))
        node.wait_for_members(1)
    else:
        node = await stack.enter_async_context(datacake.aio.Node(2, seeds=[address]))
        await node.wait_for_members(1)
    return functools.partial(node.client("bench").call, 1, "echo")


def repeat(call: Callable[[bytes], bytes], end: float) -> int:
    count = 0
    while time.monotonic() < end:
        count += call(REQUEST) == REQUEST
    return count


async def repeat_async(call: Callable[[bytes], Awaitable[bytes]], end: float) -> int:
    count = 0
    while time.monotonic() < end:
        count += await call(REQUEST) == REQUEST
    return count


async def count_calls(call: Callable[[bytes], Any], style: str, in_flight: int, seconds: float) -> int:
    end = time.monotonic() + seconds
    if style == "asyncio":
        return sum(await asyncio.gather(*(repeat_async(call, end) for _ in range(in_flight))))
    with concurrent.futures.ThreadPoolExecutor(in_flight) as pool:
        return sum(pool.map(repeat, [call] * in_flight, [end] * in_flight))


async def measure(library: str, style: str, in_flight: int, seconds: float) -> tuple[float, float]:
    """Start a server process and call it. Return the calls per second and the CPU microseconds per call."""
    server = await asyncio.create_subprocess_exec(sys.executable, __file__, "--serve", library, style,
                                                  stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert server.stdin and server.stdout
    commands, replies = server.stdin, server.stdout

    async def cpu_time() -> float:
        commands.write(b"\n")
        return float(await replies.readline()) + time.process_time()

    try:
        async with contextlib.AsyncExitStack() as stack:
            call = await connect(library, style, (await replies.readline()).decode().strip(), stack)
            await count_calls(call, style, in_flight, WARM_UP_S)
            cpu, start = await cpu_time(), time.monotonic()
            calls = await count_calls(call, style, in_flight, seconds)
            rate, cpu = calls / (time.monotonic() - start), await cpu_time() - cpu
        return rate, cpu / calls * 1e6
    finally:
        commands.close()
        await server.wait()


def compare(seconds: float, rounds: int) -> None:
    print(f"{'':19}{'calls per second':^28}  {'CPU microseconds per call':^28}")
    print(f"{'style':9}{'in flight':>10}" + f"{'datacake':>10}{'grpcio':>10}{'ratio':>8}  " * 2)
    for style, in_flight in CASES:
        results: dict[str, list[list[float]]] = {library: [] for library in LIBRARIES}
        for library in LIBRARIES * rounds:
            command = [sys.executable, __file__, str(seconds), "--measure", library, style, str(in_flight)]
            results[library].append(json.loads(subprocess.check_output(command)))
        rate, cpu, grpc_rate, grpc_cpu = (statistics.median(result[column] for result in results[library])
                                          for library in LIBRARIES for column in (0, 1))
        print(f"{style:9}{in_flight:10}{rate:10.0f}{grpc_rate:10.0f}{rate / grpc_rate:8.1f}  "
              f"{cpu:10.0f}{grpc_cpu:10.0f}{grpc_cpu / cpu:8.1f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seconds", type=float, nargs="?", default=2, help="the duration of one measurement")
    parser.add_argument("rounds", type=int, nargs="?", default=3, help="the table shows the median of the rounds")
    parser.add_argument("--serve", nargs=2, help=argparse.SUPPRESS)
    parser.add_argument("--measure", nargs=3, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.serve:
        asyncio.run(serve(*arguments.serve))
    elif arguments.measure:
        library, style, in_flight = arguments.measure
        print(json.dumps(asyncio.run(measure(library, style, int(in_flight), arguments.seconds))))
    else:
        compare(arguments.seconds, arguments.rounds)


if __name__ == "__main__":
    main()
