import asyncio
import functools
import os

from weir_queue._main_thread import leads_to_async


def test_async_functions_are_found_behind_their_wrappers():
    class Client:
        async def __call__(self):
            pass

    def decorate(function):
        return lambda: function()

    client = Client()
    for function in (client, functools.partial(asyncio.sleep, 0), decorate(asyncio.sleep), lambda: client.__call__()):
        assert leads_to_async(function)
    for function in (print, Client, functools.partial(print), decorate(os.getenv), lambda: os.getpid()):
        assert not leads_to_async(function)
