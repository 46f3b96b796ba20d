package shapedlink

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// transfer sends so many bytes on a new connection, and returns how long they took to arrive.
func transfer(t *testing.T, link *Link, size int) time.Duration {
	began, s := time.Now(), newStream(link)
	go s.receive(t.Context(), bytes.NewReader(make([]byte, size)))
	s.deliver(t.Context(), io.Discard)
	return time.Since(began)
}

func TestLink_LimitsEachConnectionOrTheirTotal(t *testing.T) {
	const delay = 30 * time.Millisecond
	for shape, want := range map[Shape]time.Duration{
		{}:                                  0,
		{Delay: delay}:                      delay,
		{Delay: delay, BytesPerSecond: 1e6}: delay + 4*time.Second,
		{Delay: delay, BytesPerSecond: 1e6, PerConnection: true}: delay + time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			link, began := &Link{shape: shape}, time.Now()
			var senders sync.WaitGroup
			for range 4 {
				senders.Go(func() { transfer(t, link, 1e6) })
			}
			senders.Wait()
			if took := time.Since(began); took != want || link.DeliveredBytes() != 4e6 {
				t.Errorf("%+v: %d bytes took %v, want %v", shape, link.DeliveredBytes(), took, want)
			}
		})
	}
}

func TestLink_ASmallWriteWaitsForTheSharedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := &Link{shape: Shape{BytesPerSecond: 1000 * maxPacketBytes}}
		go transfer(t, link, 200*maxPacketBytes)
		time.Sleep(100 * time.Millisecond)
		if took := transfer(t, link, 1); took < queueTime || took > queueTime+2*time.Millisecond {
			t.Errorf("a byte took %v beside a full queue of %v", took, queueTime)
		}
	})
}

func TestStream_AStoppedReceiverBlocksTheSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unread, dst := io.Pipe()
		defer unread.Close()
		s, src := newStream(&Link{}), bytes.NewReader(make([]byte, 3*windowBytes))
		go s.receive(t.Context(), src)
		go s.deliver(t.Context(), dst)
		synctest.Wait()
		if taken := src.Size() - int64(src.Len()); taken != windowBytes {
			t.Errorf("the stream took %d bytes, want %d", taken, windowBytes)
		}
	})
}

func TestNetwork_DeliversEverythingBeforeACloseAndCountsEachDirection(t *testing.T) {
	const request = "get"
	response := make([]byte, 3*windowBytes+1)
	rand.NewChaCha8([32]byte{}).Read(response)
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		if conn, err := server.Accept(); err == nil {
			io.CopyN(io.Discard, conn, int64(len(request)))
			conn.Write(response)
			conn.Close()
		}
	}()

	network := New(Shape{Delay: 5 * time.Millisecond})
	defer network.Close()
	conn, err := net.Dial("tcp", network.Via(0, 1, server.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, request)
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, response) {
		t.Fatalf("the response differs: %d of %d bytes, %v", len(got), len(response), err)
	}
	out, back := network.Link(0, 1).DeliveredBytes(), network.Link(1, 0).DeliveredBytes()
	if out != int64(len(request)) || back != int64(len(response)) {
		t.Errorf("counted %d and %d bytes", out, back)
	}
}
