//go:build interop

package kafka

import (
	"context"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// txnProtocol is one of Kafka's two transaction protocols.
type txnProtocol string

const (
	originalProtocol txnProtocol = "original"
	protocolV2       txnProtocol = "v2" // transaction.version 2
)

// relay stands between a client and a test's brokers. It puts its own addresses in the responses, so that the client
// never reaches a broker directly.
type relay struct {
	t *testing.T
	// addrs is the client's bootstrap list, and fronts has the relay's address for each broker.
	addrs  string
	fronts map[string]*net.TCPAddr
	// offer is the newest protocol that the client may learn of.
	offer txnProtocol
	// holdEndTxn diverts the next EndTxn to held.
	holdEndTxn atomic.Bool
	held       chan heldRequest
	// admit, if set, sees each request first. If it returns false, the connection ends without that request.
	admit atomic.Pointer[func(kmsg.Key) bool]
	// rewrite, if set, changes the responses that have addresses, and those to ApiVersions and Fetch.
	rewrite atomic.Pointer[func(kmsg.Response)]

	mu   sync.Mutex
	used map[txnProtocol]bool
}

// heldRequest is a request that has not reached its broker.
type heldRequest struct {
	broker  string
	version int16
	frame   []byte
}

func startRelay(t *testing.T, brokers string, offer txnProtocol) *relay {
	r := &relay{
		t: t, fronts: map[string]*net.TCPAddr{}, offer: offer, held: make(chan heldRequest, 1),
		used: map[txnProtocol]bool{},
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	listeners := map[string]net.Listener{}
	var addrs []string
	for broker := range strings.SplitSeq(brokers, ",") {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		t.Cleanup(func() { l.Close() })
		listeners[broker], r.fronts[broker], addrs = l, l.Addr().(*net.TCPAddr), append(addrs, l.Addr().String())
	}
	r.addrs = strings.Join(addrs, ",")
	for broker, l := range listeners {
		running.Go(func() {
			for client, err := l.Accept(); err == nil; client, err = l.Accept() {
				running.Go(func() { r.serve(client, broker) })
			}
		})
	}
	return r
}

// readFrame returns a request or response with its length, or nil at the end of the connection.
func readFrame(conn net.Conn) []byte {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(conn, frame); err != nil {
		return nil
	}
	frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
	if _, err := io.ReadFull(conn, frame[4:]); err != nil {
		return nil
	}
	return frame
}

func (r *relay) serve(client net.Conn, broker string) {
	defer client.Close()
	server, err := net.Dial("tcp", broker)
	if err != nil {
		return
	}
	var responses sync.WaitGroup
	defer responses.Wait()
	defer server.Close()
	defer context.AfterFunc(r.t.Context(), func() { client.Close() })()

	var toEdit sync.Map // empty responses by correlation id
	responses.Go(func() {
		defer client.Close()
		for frame := readFrame(server); frame != nil; frame = readFrame(server) {
			if resp, ok := toEdit.LoadAndDelete(binary.BigEndian.Uint32(frame[4:])); ok {
				frame = r.edit(frame, resp.(kmsg.Response))
			}
			_, _ = client.Write(frame) // a failure also ends the reading of requests
		}
	})
	edited := []kmsg.Key{kmsg.ApiVersions, kmsg.Metadata, kmsg.FindCoordinator, kmsg.DescribeCluster, kmsg.Produce}
	for frame := readFrame(client); frame != nil; frame = readFrame(client) {
		header := kbin.Reader{Src: frame[4:]}
		key, version, id := kmsg.Key(header.Int16()), header.Int16(), header.Uint32()
		r.noteProtocol(key, version)
		if admit := r.admit.Load(); admit != nil && !(*admit)(key) {
			return
		}
		if slices.Contains(edited, key) || (key == kmsg.Fetch && r.rewrite.Load() != nil) {
			resp := key.Response()
			resp.SetVersion(version)
			toEdit.Store(id, resp)
		}
		if key == kmsg.EndTxn && r.holdEndTxn.Swap(false) {
			r.held <- heldRequest{broker, version, frame}
		} else if _, err := server.Write(frame); err != nil {
			return
		}
	}
}

// edit decodes a response into resp, and returns it with the relay's addresses and offer.
func (r *relay) edit(frame []byte, resp kmsg.Response) []byte {
	body := kbin.Reader{Src: frame[8:]}
	if resp.Key() == int16(kmsg.ApiVersions) {
		if refused := binary.BigEndian.Uint16(body.Src) != 0; refused || r.offer == protocolV2 {
			return frame
		}
	} else if resp.IsFlexible() {
		kmsg.SkipTags(&body)
	}
	if err := resp.ReadFrom(body.Src); err != nil {
		r.t.Errorf("the relay cannot decode %T v%d: %v", resp, resp.GetVersion(), err)
		return frame
	}
	switch resp := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		resp.FinalizedFeatures = nil
	case *kmsg.MetadataResponse:
		for i := range resp.Brokers {
			r.redirect(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
		}
	case *kmsg.DescribeClusterResponse:
		for i := range resp.Brokers {
			r.redirect(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
		}
	case *kmsg.ProduceResponse:
		for i := range resp.Brokers {
			r.redirect(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
		}
	case *kmsg.FindCoordinatorResponse:
		r.redirect(&resp.Host, &resp.Port)
		for i := range resp.Coordinators {
			r.redirect(&resp.Coordinators[i].Host, &resp.Coordinators[i].Port)
		}
	}
	if rewrite := r.rewrite.Load(); rewrite != nil {
		(*rewrite)(resp)
	}
	frame = resp.AppendTo(slices.Clone(frame[:len(frame)-len(body.Src)]))
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

func (r *relay) redirect(host *string, port *int32) {
	if front := r.fronts[net.JoinHostPort(*host, strconv.Itoa(int(*port)))]; front != nil {
		*host, *port = front.IP.String(), int32(front.Port)
	}
}

func (r *relay) noteProtocol(key kmsg.Key, version int16) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case key == kmsg.EndTxn && version >= endTxnV2:
		r.used[protocolV2] = true
	case key == kmsg.EndTxn, key == kmsg.AddPartitionsToTxn, key == kmsg.AddOffsetsToTxn:
		r.used[originalProtocol] = true
	}
}

// checkProtocol requires that the client has used the offered protocol, and no other.
func (r *relay) checkProtocol() {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.used) != 1 || !r.used[r.offer] {
		r.t.Errorf("the client used the transaction protocols %v, want %s", slices.Sorted(maps.Keys(r.used)), r.offer)
	}
}

// deliverEndTxn sends the held EndTxn to its broker, and returns the response's error code.
func (r *relay) deliverEndTxn(ctx context.Context) int16 {
	r.t.Helper()
	if len(r.held) == 0 {
		r.t.Fatal("the relay holds no EndTxn")
	}
	held := <-r.held
	w := dial(ctx, r.t, held.broker)
	_, err := w.conn.Write(held.frame)
	check(r.t, err)
	return w.receive(&kmsg.EndTxnRequest{Version: held.version}).(*kmsg.EndTxnResponse).ErrorCode
}
