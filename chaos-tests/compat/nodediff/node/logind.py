"""Stands in for systemd-logind, from which a kubelet learns of a shutdown."""
import os
import threading

from jeepney import DBusAddress, HeaderFields, message_bus, new_method_return, new_signal
from jeepney.io.blocking import open_dbus_connection

BUS = "/run/bus.sock"
NAME = "org.freedesktop.login1"


class Logind:
    def __init__(self) -> None:
        self.bus = open_dbus_connection("unix:path=" + BUS, enable_fds=True)
        self.bus.send_and_get_reply(message_bus.RequestName(NAME))
        threading.Thread(target=self._serve, daemon=True).start()

    def announce_shutdown(self) -> None:
        manager = DBusAddress("/org/freedesktop/login1", interface=NAME + ".Manager")
        self.bus.send(new_signal(manager, "PrepareForShutdown", "b", (True,)))

    def _serve(self) -> None:
        lock = os.open(os.devnull, os.O_RDONLY)
        replies = {"Get": ("v", (("t", 600_000_000),)), "Inhibit": ("h", (lock,))}
        while True:
            message = self.bus.receive()
            if reply := replies.get(message.header.fields.get(HeaderFields.member)):
                self.bus.send(new_method_return(message, *reply))
