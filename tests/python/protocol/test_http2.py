"""HTTP/2 frames that proxies send."""

import socket

import h2.connection
import h2.events
from servers import PATIENCE


def test_empty_data_frame_after_each_request_keeps_the_connection_open(server):
    path = "/corndogs.v1alpha1.CorndogsService/GetQueues"
    headers = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": path, "content-type": "application/grpc"}
    client = h2.connection.H2Connection()
    client.initiate_connection()
    with socket.create_connection(("127.0.0.1", server.port), PATIENCE) as connection:
        for _ in range(250):
            stream = client.get_next_available_stream_id()
            client.send_headers(stream, list(headers.items()))
            client.send_data(stream, bytes(5))
            client.send_data(stream, b"")
            client.end_stream(stream)
            connection.sendall(client.data_to_send())
            events = {}
            while h2.events.StreamEnded not in events:
                received = connection.recv(65_536)
                events |= {type(event): event for event in client.receive_data(received)}
                assert received and h2.events.ConnectionTerminated not in events, events
            assert (b"grpc-status", b"0") in events[h2.events.TrailersReceived].headers
