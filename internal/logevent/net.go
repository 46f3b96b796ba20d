package logevent

// Events of the client and WebSocket ports.
var (
	ClientLimitReached      = define("client.connection_limit", "A connection was refused at the connection limit, or for lack of memory. Close unused clients, or raise the broker's open-file limit or memory limit.")
	ClientAcceptFailed      = define("client.accept_failed", "The broker could not accept a connection, usually for lack of file descriptors. It keeps trying. Raise the open-file limit.")
	ClientSetupFailed       = define("client.setup_failed", "An accepted connection was closed for lack of file descriptors or kernel memory.")
	ClientAuthFailed        = define("client.auth_failed", "A client's token, certificate or password was refused. For anything but a static token, the record says why.")
	ClientTLSRequired       = define("client.tls_required", "A client connected without TLS to a port that requires it. Enable TLS in the client.")
	ClientTLSFailed         = define("client.tls_handshake_failed", "A TLS handshake with a client failed. Check the certificates and CAs on both sides.")
	ClientTooSlow           = define("client.slow_consumer", "A connection was closed because the client did not read what the broker sent. Its unacknowledged messages are redelivered.")
	ClientFrameMemoryFull   = define("client.frame_memory_full", "A connection was closed because partly received frames reached their memory limit. Send fewer large messages at once.")
	ClientResponsesDropped  = define("client.responses_dropped", "A half-closed connection did not get its last responses, for lack of file descriptors. Its requests may have succeeded.")
	ClientSendfileFailed    = define("client.sendfile_failed", "A backlog could not be sent from its file, and the connection was closed. If sendfile is unsupported, the broker stops using it; otherwise check the disk.")
	ClientPollFailed        = define("client.poll_failed", "The broker could not watch a full socket, so that connection will time out. Check kernel memory and fs.epoll.max_user_watches.")
	ClientLoopError         = define("client.event_loop_error", "The event loop library reported an error, usually about one connection.")
	WebSocketOriginRefused  = define("client.websocket_origin_refused", "A WebSocket request came from an origin that is not in ws_origins. Add the origin if you trust it.")
	WebSocketFailed         = define("client.websocket_failed", "A connection to the WebSocket port failed before or during the upgrade. Check the client and any proxy.")
	WebSocketPortTaken      = define("client.websocket_port_taken", "listen_ws is auto and another program has port 7192, so the broker runs without the WebSocket listener.")
	WebSocketListenerFailed = define("client.websocket_listener_failed", "The WebSocket port stopped accepting connections. Restart the broker.")
)
