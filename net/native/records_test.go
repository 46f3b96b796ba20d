package native

import (
	"bufio"
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/protocol"
)

// Content types of TLS records.
const recordAlert, recordHandshake, recordData = 21, 22, 23

// recordPeer is a TLS 1.3 client that reads with crypto/tls but makes its own records, because that package can neither
// request a key update nor choose where a record ends.
type recordPeer struct {
	*peer
	socket     *handshakeSocket
	secret, iv []byte
	aead       cipher.AEAD
	seq        uint64
}

// handshakeSocket holds back what crypto/tls writes after the ClientHello, and counts what it reads.
type handshakeSocket struct {
	*net.TCPConn
	held []byte
	read int
}

func (s *handshakeSocket) Read(b []byte) (int, error) {
	n, err := s.TCPConn.Read(b)
	s.read += n
	return n, err
}

func (s *handshakeSocket) Write(b []byte) (int, error) {
	if s.read == 0 {
		return s.TCPConn.Write(b)
	}
	s.held = append(s.held, b...)
	return len(b), nil
}

// beginHandshake returns a client whose first write completes the handshake.
func beginHandshake(t *testing.T, s *Server, config *tls.Config) *recordPeer {
	t.Helper()
	var keys strings.Builder
	config = config.Clone()
	config.KeyLogWriter = &keys
	socket := &handshakeSocket{TCPConn: dial(t, s).tcp()}
	_ = socket.SetLinger(0) // or fuzzing would use up the ports
	conn := tls.Client(socket, config)
	if err := conn.Handshake(); err != nil || conn.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
		t.Fatalf("no handshake with AES-128-GCM, which this test needs: %v", err)
	}
	_, line, _ := strings.Cut(keys.String(), "CLIENT_TRAFFIC_SECRET_0")
	secret, _ := hex.DecodeString(strings.Fields(line)[1])
	p := &recordPeer{peer: &peer{t: t, conn: conn, r: bufio.NewReader(conn)}, socket: socket}
	p.setSecret(secret)
	return p
}

// connectRecords authenticates, and also returns the server's end. CONNECT shares a packet with the handshake.
func connectRecords(t *testing.T, s *Server, config *tls.Config) (*recordPeer, *conn) {
	t.Helper()
	p := beginHandshake(t, s, config)
	p.write(p.record(recordData, connectFrame("t")))
	p.expectOK(protocol.OpConnect)
	return p, slices.MaxFunc(s.registry.list(), func(a, b *conn) int { return int(a.id - b.id) })
}

func (p *recordPeer) derive(label string, n int) []byte {
	label = "tls13 " + label
	key, _ := hkdf.Expand(sha256.New, p.secret, string([]byte{0, byte(n), byte(len(label))})+label+"\x00", n)
	return key
}

func (p *recordPeer) setSecret(secret []byte) {
	p.secret, p.seq = secret, 0
	block, _ := aes.NewCipher(p.derive("key", 16))
	p.aead, _ = cipher.NewGCM(block)
	p.iv = p.derive("iv", 12)
}

func (p *recordPeer) record(kind byte, content []byte) []byte {
	nonce := binary.BigEndian.AppendUint64(p.iv[:4:4], binary.BigEndian.Uint64(p.iv[4:])^p.seq)
	p.seq++
	head := binary.BigEndian.AppendUint16([]byte{recordData, 3, 3}, uint16(len(content)+1+p.aead.Overhead()))
	return append(head, p.aead.Seal(nil, nonce, append(slices.Clip(content), kind), head)...)
}

// keyUpdate returns a KeyUpdate that asks for a reply, split over two records.
func (p *recordPeer) keyUpdate() []byte {
	records := append(p.record(recordHandshake, []byte{24, 0}), p.record(recordHandshake, []byte{0, 1, 1})...)
	p.setSecret(p.derive("traffic upd", sha256.Size))
	return records
}

func (p *recordPeer) write(records ...[]byte) {
	p.t.Helper()
	if _, err := p.socket.TCPConn.Write(append(p.socket.held, slices.Concat(records...)...)); err != nil {
		p.t.Fatal(err)
	}
	p.socket.held = nil
}

// feedLoop gives c's loop one readable event for each piece. Through a socket, pieces would merge.
func feedLoop(t *testing.T, c *conn, pieces ...[]byte) {
	done := make(chan struct{})
	_ = c.loop.gnetLoop.Execute(t.Context(), gnet.RunnableFunc(func(context.Context) error {
		defer close(done)
		for _, piece := range pieces {
			if c.gnetConn != nil && c.loop.handleReadable(c, piece) == gnet.Close {
				c.loop.destroyConn(c)
			}
			clear(piece) // gnet reuses its buffer
		}
		return nil
	}))
	wait(t, "the loop has read", done)
}

// splitByPlan splits b into pieces of up to limit bytes, whose sizes follow the plan for the first thousand.
func splitByPlan(b, plan []byte, limit int) (pieces [][]byte) {
	for i := 0; len(b) > 0; i++ {
		n := min(limit, len(b))
		if len(plan) > 0 && i < 1000 {
			step := int(plan[i%len(plan)])
			n = min(n, 1+step*step)
		}
		pieces, b = append(pieces, b[:n]), b[n:]
	}
	return pieces
}

// FuzzTLSRecords splits frames over records, and records over reads. Unless damage is 0, one record is corrupt.
func FuzzTLSRecords(f *testing.F) {
	f.Add([]byte{0, 3, 1}, []byte{0}, []byte{0}, uint64(0b1011), uint16(0))
	f.Add([]byte{255, 2, 130, 64}, []byte{}, []byte{}, uint64(0), uint16(0))
	f.Add([]byte{200, 0, 90}, []byte{128, 2, 70}, []byte{1, 150, 2, 30}, uint64(0xf0f0), uint16(0))
	f.Add([]byte{1, 2, 255, 3}, []byte{100}, []byte{99}, uint64(2), uint16(20))
	f.Add([]byte{1, 1, 1}, []byte{3}, []byte{}, uint64(0), uint16(9))
	pattern := msgFrame(1, 4*255*255)
	var intact atomic.Int64
	e := newFakeEngine(1)
	e.onPub = func(value []byte) {
		if bytes.HasPrefix(pattern, value) {
			intact.Add(1)
		}
	}
	s, config := serveTLS(f, e, longCloseTimeouts)
	f.Fuzz(func(t *testing.T, sizes, records, reads []byte, updates uint64, damage uint16) {
		intact.Store(0)
		p, c := connectRecords(t, s, config)
		var frames, stream []byte
		var ends []int
		for i, size := range sizes[:min(len(sizes), 8)] {
			frames = pubFrame(frames, uint64(i), pattern[:4*int(size)*int(size)])
			ends = append(ends, len(frames))
		}
		authentic, damaged := 0, false
		for i, content := range splitByPlan(frames, records, tlsio.RecordBytes) {
			if updates>>i&1 == 1 {
				stream = append(stream, p.keyUpdate()...)
			}
			if stream = append(stream, p.record(recordData, content)...); i+1 == int(damage) {
				stream[len(stream)-18] ^= 1 // the last byte of content
				damaged = true
			} else if !damaged {
				authentic += len(content)
			}
		}
		feedLoop(t, c, splitByPlan(append(stream, p.record(recordAlert, []byte{1, 0})...), reads, maxBlockReadBytes)...)

		responses, err := 0, p.nextPub(0)
		for ; err == nil; err = p.nextPub(uint64(responses)) {
			responses++
		}
		want, _ := slices.BinarySearch(ends, authentic+1)
		if (damaged && (responses > want || !strings.Contains(err.Error(), "remote error: tls: bad record MAC"))) ||
			(!damaged && (responses != want || !errors.Is(err, io.EOF))) {
			t.Errorf("%d responses to %d publishes, then %v; damaged: %v", responses, want, err, damaged)
		}
		if got := c.bytesIn.Load(); got != uint64(len(connectFrame("t"))+authentic) {
			t.Errorf("%d bytes were taken in; want CONNECT and %d", got, authentic)
		}
		await.Equal(t, "the engine has the values", int64(want), intact.Load)
		if _ = p.socket.Close(); want > 0 {
			wait(t, "the connection closes", e.gone)
		}
	})
}

// longCloseTimeouts keeps closing connections open until their clients close.
func longCloseTimeouts(o *Options) { o.Linger, o.AnswerGrace = time.Hour, time.Hour }

func TestTLS_AWholeConversationArrivesWithTheHandshake(t *testing.T) {
	t.Parallel()
	s, config := serveTLS(t, newFakeEngine(1), longCloseTimeouts)
	p := beginHandshake(t, s, config)
	p.write(p.record(recordData, pubFrame(connectFrame("t"), 1, nil)), p.record(recordAlert, []byte{1, 0}))
	p.expectOK(protocol.OpConnect)
	p.expectPub(1)
	p.expectEOF()
}

func TestTLS_AnIdleConnectionGetsItsKeyUpdateAndCloseNotify(t *testing.T) {
	t.Parallel()
	s, config := serveTLS(t, newFakeEngine(1), longCloseTimeouts)
	p, _ := connectRecords(t, s, config)
	const overhead, keyUpdate, alert = 22, 5, 2
	p.write(p.keyUpdate())
	if _, err := io.ReadFull(p.socket, make([]byte, overhead+keyUpdate)); err != nil {
		t.Fatal(err)
	}
	_ = p.socket.CloseWrite()
	if rest, err := io.ReadAll(p.socket); len(rest) != overhead+alert || err != nil {
		t.Errorf("the connection ends with % x, %v", rest, err)
	}
}

// fillSocket pushes messages of the given size until a megabyte waits in the queue, and returns their number.
func fillSocket(t *testing.T, c *conn, size int) (pushed uint64) {
	for c.Outstanding() < 1<<20 {
		c.Push(msgFrame(pushed, size))
		c.Flush()
		pushed++
		feedLoop(t, c, nil) // the loop has tried to write it
	}
	return pushed
}

func TestTLS_AFullSocketKeepsRecordsInOrder(t *testing.T) {
	t.Parallel()
	for _, size := range []int{maxDirectWriteBytes - 100, tlsio.SealBytes + 100} { // written by Flush, and by the loop
		s, config := serveTLS(t, newFakeEngine(1), longCloseTimeouts)
		p, c := connectRecords(t, s, config)
		pushed := fillSocket(t, c, size)
		feedLoop(t, c, p.keyUpdate(), p.record(recordData, bareFrame(protocol.OpPing)), p.keyUpdate())
		c.Shut(protocol.CodeSlowConsumer, 0, "")
		for seq := range pushed {
			p.expect(msgFrame(seq, size))
		}
		p.expectOK(protocol.OpPing)
		p.expectErr(protocol.CodeSlowConsumer, 0)
		p.expectEOF()
	}
}

func TestTLS_AnAlertWaitsForAFullSocket(t *testing.T) {
	t.Parallel()
	s, config := serveTLS(t, newFakeEngine(1), longCloseTimeouts)
	p, c := connectRecords(t, s, config)
	fillSocket(t, c, 100_000)
	p.write(bytes.Repeat([]byte("not a record"), 20_000)) // closing with this unread would reset the connection
	await.Equal(t, "the output is discarded", 0, c.Outstanding)
	if _, err := io.Copy(io.Discard, p.r); err == nil || !strings.Contains(err.Error(), "remote error") {
		t.Errorf("the connection ends with %v", err)
	}
}

func TestTLS_UnreadKeyUpdatesAreBounded(t *testing.T) {
	t.Parallel()
	s, config := serveTLS(t, newFakeEngine(1), func(o *Options) { o.Linger = 10 * time.Millisecond })
	p, c := connectRecords(t, s, config)
	updates := func() (reads [][]byte) {
		for range 500 {
			reads = append(reads, append(p.keyUpdate(), p.record(recordData, bareFrame(protocol.OpPing))...))
		}
		return reads
	}
	for _, read := range updates() { // there is no limit while the client reads
		feedLoop(t, c, read)
		p.expectOK(protocol.OpPing)
	}
	fillSocket(t, c, 100_000)
	feedLoop(t, c, updates()...)
	awaitStats(t, s, "the connection closes", func(st Stats) bool { return st.Connections == 0 })
}

func TestTLS_HalfOpenHandshakesDelayNobodyAndAreEvicted(t *testing.T) {
	t.Parallel()
	const limit = minConnsBeforeEviction + 4
	s, config := serveTLS(t, newFakeEngine(1), func(o *Options) { o.MaxConnections = limit })
	first := connectTLS(t, s, config)
	for i := range 2 * limit {
		if p := beginHandshake(t, s, config); i >= limit { // these stop within the record of CONNECT
			p.write(p.record(recordData, connectFrame("t"))[:10])
			await.True(t, "a loop has it", func() bool {
				addr := p.socket.LocalAddr().String()
				return slices.ContainsFunc(s.Connections(), func(c Connection) bool { return c.Addr == addr })
			})
		}
	}
	for _, p := range []*peer{first, connectTLS(t, s, config)} {
		p.send(bareFrame(protocol.OpPing))
		p.expectOK(protocol.OpPing)
	}
	if n := s.Stats().Connections; n > limit {
		t.Errorf("%d connections are open", n)
	}
}

type sharedMemory struct{}

func (sharedMemory) Release() {}

func TestTLS_IdleAndSlowConnectionsTakeBoundedResources(t *testing.T) {
	s, config := serveTLS(t, newFakeEngine(1), func(o *Options) { o.maxBorrowedOutputWait = time.Hour })
	connectTLS(t, s, config)
	const n = 32
	backlog, large := make([]byte, 16<<20), pubFrame(nil, 1, make([]byte, 200_000))
	files, goroutines, before := openFiles(t), runtime.NumGoroutine(), liveHeap()
	// The limits are for memory that stays. The loop may still be writing, with buffers that it then returns.
	check := func(state string, limit int64) {
		await.Until(t, state+", the heap is within its limit", func() error {
			if per := (liveHeap() - before) / n; per > limit {
				return fmt.Errorf("each connection takes %d KiB, and the limit is %d KiB", per>>10, limit>>10)
			}
			return nil
		})
	}
	var peers [n]*recordPeer
	var conns [n]*conn
	for i := range conns {
		peers[i], conns[i] = connectRecords(t, s, config)
		peers[i].conn, peers[i].r = nil, nil // the client's memory does not count
	}
	await.True(t, "each end has one descriptor", func() bool { return openFiles(t) <= files+2*n })
	await.True(t, "no goroutine stays", func() bool { return runtime.NumGoroutine() <= goroutines })
	check("idle", 24<<10)
	for i, p := range peers {
		for content := range slices.Chunk(large, tlsio.RecordBytes) {
			p.write(p.record(recordData, content))
		}
		await.Equal(t, "the publish has its response", 2, conns[i].nextRequestToAnswer.Load)
	}
	check("after a large publish", 128<<10)
	for _, c := range conns {
		_ = unix.SetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 16<<10)
		c.PushOwned(backlog, sharedMemory{})
		feedLoop(t, c, nil)
	}
	check("with a full socket", 288<<10)
	runtime.KeepAlive(large)
}
