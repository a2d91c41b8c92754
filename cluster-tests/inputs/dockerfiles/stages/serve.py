"""Serves one page. It ignores $PORT, and only EXPOSE makes a node choose this port."""

import socket

with open("page.txt", "rb") as file:
    PAGE: bytes = file.read()

with socket.create_server(("", 9100)) as server:
    while True:
        with server.accept()[0] as connection:
            if connection.recv(65536):
                connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + PAGE)
