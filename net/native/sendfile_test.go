package native

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// fileRig is a connection and a file of random bytes. It counts the ranges that are released.
type fileRig struct {
	*peer
	server   *Server
	out      *conn
	fd       int
	data     []byte
	released atomic.Int64
}

func (r *fileRig) Release() { r.released.Add(1) }

func newFileRig(t *testing.T, size int, change func(*Options)) *fileRig {
	r := &fileRig{data: make([]byte, size)}
	rand.NewChaCha8([32]byte{}).Read(r.data)
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	f.Write(r.data)
	e := holdHeartbeats(newFakeEngine(1))
	r.server = serve(t, e, change)
	p, c := subscriber(t, r.server, e)
	r.peer, r.out, r.fd = p, c.(*conn), int(f.Fd())
	return r
}

func (r *fileRig) push(off, n int) {
	r.out.PushFile(new(protocol.Records).AppendHeader(nil, n), r.fd, int64(off), int64(n), r)
	r.out.Flush()
}

func TestSendfile_RangesArriveInOrderAmongOtherFrames(t *testing.T) {
	t.Parallel()
	r := newFileRig(t, 10<<20, func(o *Options) { o.maxBorrowedOutputWait = time.Hour }) // never fall back to copying
	between := msgFrame(1, 100)
	sizes := []int{1, 9 << 20, 0, 70_000} // the second fills the socket and takes several turns
	for off, n := range sizes {
		r.push(off, n)
		r.out.PushOwned(between, r)
	}
	r.out.Flush()
	for off, n := range sizes {
		if frame, err := r.next(); err != nil || !bytes.Equal(frame[protocol.RecordsHeaderLen:], r.data[off:off+n]) {
			t.Fatalf("the range of %d bytes differs (%v)", n, err)
		}
		r.expect(between)
	}
	await.Equal(t, "all owners are released", 8, r.released.Load)
	if st := r.server.Stats(); st.SendfileBytes != 1+9<<20+70_000 || st.BorrowedBytes != uint64(4*len(between)) || r.out.Outstanding() != 0 {
		t.Errorf("%+v, %d bytes outstanding", st, r.out.Outstanding())
	}
}

func TestSendfile_TheFileOutlivesAConnectionThatClosesDuringATurn(t *testing.T) {
	t.Parallel()
	r := newFileRig(t, 0, nil)
	if err := unix.Ftruncate(r.fd, 1000); err != nil { // a hole is not in the page cache, so a worker has to send it
		t.Fatal(err)
	}
	resume := occupy(t, &r.server.fileSenders, fileSendersPerLoop)
	r.push(0, 1000)
	r.r.Peek(protocol.RecordsHeaderLen)
	r.tcp().SetLinger(0)
	r.conn.Close()
	awaitStats(t, r.server, "the loop closes the connection without the worker", func(st Stats) bool {
		return st.Connections == 0
	})
	if r.released.Load() != 0 {
		t.Error("the file was released while a worker had it")
	}
	resume()
	r.push(0, 1000)
	await.Equal(t, "both ranges are released", 2, r.released.Load)
}

func TestSendfile_ACachedRangeNeedsNoWorker(t *testing.T) {
	t.Parallel()
	r := newFileRig(t, 1<<20, nil)
	if inPageCache(r.fd, 0, 1<<20) { // not before Linux 6.5
		defer occupy(t, &r.server.fileSenders, fileSendersPerLoop)()
	}
	r.push(5, 900_000)
	if frame, err := r.next(); err != nil || !bytes.Equal(frame[protocol.RecordsHeaderLen:], r.data[5:900_005]) {
		t.Fatalf("the range differs (%v)", err)
	}
}

func TestSendfile_ASlowReaderDoesNotKeepFilesOpen(t *testing.T) {
	t.Parallel()
	const size = 256 << 10
	r := newFileRig(t, 2*size, nil)
	if err := unix.SetsockoptInt(r.out.fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 64<<10); err != nil {
		t.Fatal(err)
	}
	r.tcp().SetReadBuffer(64 << 10)
	between := msgFrame(1, 100)
	for off := range 8 {
		r.push(off, size)
		r.out.Push(between)
	}
	r.out.Flush()
	await.Equal(t, "all ranges are released", 8, r.released.Load)
	if r.out.Outstanding() == 0 {
		t.Fatal("the socket was never full")
	}
	for off := range 8 {
		if frame, err := r.next(); err != nil || !bytes.Equal(frame[protocol.RecordsHeaderLen:], r.data[off:off+size]) {
			t.Fatalf("range %d differs (%v)", off, err)
		}
		r.expect(between)
	}
}

func TestInPageCache_ExcludesAReadInProgress(t *testing.T) {
	t.Parallel()
	const size = 128 << 10
	r := newFileRig(t, size, nil)
	mapped, err := unix.Mmap(r.fd, 0, size, unix.PROT_READ, unix.MAP_SHARED)
	if err := errors.Join(err, unix.Fsync(r.fd)); err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(mapped)
	loaded := make([]byte, size/os.Getpagesize())
	for range 50 {
		unix.Fadvise(r.fd, 0, size, unix.FADV_DONTNEED)
		unix.Fadvise(r.fd, 0, size, unix.FADV_WILLNEED)
		cached := inPageCache(r.fd, 0, size)
		// Unlike cachestat, mincore reports only pages whose read has finished.
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), size,
			uintptr(unsafe.Pointer(&loaded[0])))
		if errno != 0 || (cached && loaded[len(loaded)-1]&1 == 0) {
			t.Fatalf("the range counts as cached while its end is being read (mincore: %v)", errno)
		}
		unix.Pread(r.fd, r.data, 0) // waits for the read
	}
}

func TestSendfile_ATruncatedFileEndsTheConnection(t *testing.T) {
	t.Parallel()
	r := newFileRig(t, 1000, nil)
	r.push(500, 1000)
	if _, err := r.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
	await.Equal(t, "the range is released", 1, r.released.Load)
}

func TestSendfile_IsOfferedOnlyOnPlainConnections(t *testing.T) {
	t.Parallel()
	for _, off := range []bool{false, true} {
		e := holdHeartbeats(newFakeEngine(1))
		s, secure := serveTLS(t, e, func(o *Options) { o.TLSOptional, o.NoSendfile = true, off })
		plain, encrypted := subscribed(t, connect(t, s), e).(*conn), subscribed(t, connectTLS(t, s, secure), e).(*conn)
		if plain.SendsFiles() == off || encrypted.SendsFiles() {
			t.Errorf("NoSendfile %v: plain %v, TLS %v", off, plain.SendsFiles(), encrypted.SendsFiles())
		}
	}
}
