// Package native is the broker's side of the client port. It accepts connections, parses their frames, passes the
// requests to the engine and sends the responses in request order. The public client library is the package client at
// the root of the module.
//
// # Goroutines
//
// A few event loops (gnet) own the connections; there is no goroutine per connection. "The loop" in this package means
// the event loop that owns the connection. Other goroutines call the methods of port.Client, which use the state that
// conn.mu guards and may write small output to the socket (direct.go), and those marked "Any goroutine".
//
// gnet polls and makes the first read of each event; see readblock.go for further reads. This package does four things
// itself:
//   - Accepting. gnet's acceptor stops all its loops when the process runs out of file descriptors, and cannot stop
//     accepting while it keeps serving. Connections are accepted with package net and enrolled in the loops.
//   - Writing. gnet copies what a socket does not take into an unbounded buffer, and does not report when it is sent.
//     Each connection has its own output queue, written with writev. When the socket is full, a second epoll instance
//     waits until it is writable. gnet's output buffer stays empty.
//   - Waking. Connections with output are collected in one list per loop, so one wake-up serves them all. After
//     every maxConnBytesPerTurn of writes, the loop polls its sockets (wakesocket.go).
//   - Half-close. gnet closes a connection when it reads EOF, but a client may shut down its write side after its
//     last request and still wait for the responses. They are sent through a duplicate of the descriptor, within
//     AnswerGrace, and then the connection closes.
//
// Two small worker pools do what would stall a loop: validating compressed or large batches (held.go) and sendfile
// (sendfile.go).
//
// A TLS handshake has its own goroutine (tls.go); then the loop takes the connection and handles its records
// (records.go). A WebSocket has two goroutines that pass its payload to a loop (websocket.go, wsrelay.go).
//
// # Requests and responses
//
// The requests of a connection are numbered in order. The response to the oldest goes straight to the output queue. One
// that is ready earlier waits in a ring of slots (responses.go). Pushes (MSG, NOTICE) are queued at once, except that
// the messages of a subscription wait for the response to its SUB (pendingsubs.go).
//
// A WATCH waits on its loop until the node learns of a new leader (watch.go). A connection that does nothing else is a
// watcher: it is not listed as a client, and gives up its place to any new connection when the port is full.
//
// # Access
//
// The loop checks every request against the connection's grants before the engine sees it (grants.go; the rules are in
// requirements.go). A refusal is the request's response and leaves the connection open. Administrative changes are
// logged when their response is known (audit.go).
//
// # Protocol errors
//
// A frame that breaks the protocol gets an ERR, in request order, and the connection closes once that is sent. Later
// frames are not read or, if the engine found the error, get no response. Where the specification leaves a choice: OK,
// MSG and NOTICE, which only the broker sends, get 0x0003, or 0x0005 before CONNECT; an ERR is accepted at any time and
// only logged. Before CONNECT has succeeded, a frame is refused as soon as its header has arrived. A connection that is
// silent for Keepalive, or whose frame stays incomplete for HalfFrame, closes without an ERR.
//
// This package is part of the broker and is not meant for applications, which use package client.
package native
