package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func twoShares() TopicRoute {
	return TopicRoute{Topic: "t", ID: 7, Epoch: 9, State: RouteActive, KeyPartitions: 2, Shares: []Share{
		{Group: "a", ClusterID: [16]byte{0xaa}, Addrs: []string{"h:1"}, Partitions: 2},
		{Group: "b", ClusterID: [16]byte{0xbb}, Addrs: []string{"i:1", "j:2"}, Partitions: 3},
	}}
}

const (
	shareAHex = "0161 aa000000000000000000000000000000 0002 01 03683a31"
	routeHex  = "0174 0000000000000007 0000000000000009 02 0002 0002" + shareAHex + "0162 bb000000000000000000000000000000 0003 02 03693a31 036a3a32"
)

// frozenRoutes pins the wire format. Never regenerate it.
var frozenRoutes = []struct {
	value decoder
	hex   string
}{
	{&RouteQuery{List: true, Topic: "t"}, "00000004 1e 01 0174"},
	{&SetRoute{twoShares(), []byte("{}")}, "00000052 1f" + routeHex + "0002 7b7d"},
	{&RouteResult{Routes: []TopicRoute{twoShares()}, More: true}, "00000058 09 1e 00000052 01 0001" + routeHex + "0000"},
	{&RouteResult{Groups: twoShares().Shares[:1]}, "00000024 09 1e 0000001e 00 0000 0001" + shareAHex},
}

func TestRoute_FrozenBytes(t *testing.T) {
	for _, c := range frozenRoutes {
		frame, body := encodeV2(c.value)
		if hex.EncodeToString(frame) != strings.ReplaceAll(c.hex, " ", "") {
			t.Errorf("%T encodes as %x, want %s", c.value, frame, c.hex)
		}
		got := emptyLike(c.value)
		if err := got.Decode(body); err != nil || !reflect.DeepEqual(got, c.value) {
			t.Errorf("%T decodes as %+v, %v", c.value, got, err)
		}
		for n := range body {
			if err := got.Decode(body[:n]); !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T cut to %d bytes: %v", c.value, n, err)
			}
		}
	}
}

func TestTopicRoute_NumbersPartitionsThroughTheShares(t *testing.T) {
	r := twoShares()
	var got []string
	for global := -1; global <= r.Partitions(); global++ {
		if share, local, ok := r.Locate(global); ok {
			got = append(got, fmt.Sprintf("%d=%d/%d", r.FirstPartition(share)+int(local), share, local))
		}
	}
	if want := []string{"0=0/0", "1=0/1", "2=1/0", "3=1/1", "4=1/2"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for i := range 100 {
		if key := []byte{byte(i)}; r.KeyPartition(key) != int(Route(key, 2)) {
			t.Fatalf("key %d moved when a share was appended", i)
		}
	}
}

// widest returns a route with the most shares, each with three addresses of the given length.
func widest(addrLen int) TopicRoute {
	r := TopicRoute{Topic: "t", ID: 1, Epoch: 1, State: RouteActive, KeyPartitions: MaxShares}
	for i := range MaxShares {
		addrs := slices.Repeat([]string{strings.Repeat("h", addrLen-5) + ":7188"}, 3)
		r.Shares = append(r.Shares, Share{Group: fmt.Sprintf("%063d", i), ClusterID: [16]byte{1, byte(i)}, Addrs: addrs, Partitions: 1})
	}
	return r
}

func TestTopicRoute_Validate(t *testing.T) {
	addr := func(a string) func(*TopicRoute) { return func(r *TopicRoute) { r.Shares[1].Addrs[1] = a } }
	for i, c := range []struct {
		change func(*TopicRoute)
		want   string // empty if the route is valid
	}{
		{func(r *TopicRoute) { r.KeyPartitions = 5 }, ""},
		{func(r *TopicRoute) { *r = widest(120) }, ""},
		{addr("[::1]:7188"), ""},
		{addr("mq-0.mq.default.svc.:65535"), ""},
		{func(r *TopicRoute) { *r = widest(MaxShareAddrLen) }, "bytes when encoded"},
		{func(r *TopicRoute) { r.ID = 0 }, "must not be 0"},
		{func(r *TopicRoute) { r.Epoch = 0 }, "must not be 0"},
		{func(r *TopicRoute) { r.State = RouteDeleted + 1 }, "state 5"},
		{func(r *TopicRoute) { r.Shares = nil }, "0 shares"},
		{func(r *TopicRoute) { r.Shares = make([]Share, MaxShares+1) }, "129 shares"},
		{func(r *TopicRoute) { r.KeyPartitions = 0 }, "key modulus"},
		{func(r *TopicRoute) { r.KeyPartitions = 3 }, "key modulus"},
		{func(r *TopicRoute) { r.Shares[1].Partitions = MaxRoutePartitions - 1 }, "65535 partitions"},
		{func(r *TopicRoute) { r.Shares[1].Partitions = 0 }, "no partitions"},
		{func(r *TopicRoute) { r.Shares[1].Group = "a" }, "at most one share"},
		{func(r *TopicRoute) { r.Shares[1].ClusterID = r.Shares[0].ClusterID }, "at most one share"},
		{func(r *TopicRoute) { r.Shares[1].ClusterID = [16]byte{} }, "no cluster id"},
		{func(r *TopicRoute) { r.Shares[1].Group = "b\n" }, `name "b\n"`},
		{func(r *TopicRoute) { r.Shares[1].Addrs = nil }, "0 addresses"},
		{addr("host"), "not host:port"},
		{addr(":7188"), "not host:port"},
		{addr("host:0"), "not host:port"},
		{addr("a:1,b:2"), "not host:port"},
		{addr("[fe80::1%\x1b]:1"), "not host:port"},
	} {
		r := twoShares()
		c.change(&r)
		if err := r.Validate(); (c.want == "" && err != nil) || (c.want != "" && (!errors.Is(err, CodeInvalidRoute) || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("case %d: got %v, want %q", i, err, c.want)
		}
	}
	r := twoShares()
	r.Topic = DLQPrefix + "g"
	if err := r.Validate(); !errors.Is(err, CodeInvalidTopic) {
		t.Errorf("a route for a dead-letter topic: %v", err)
	}
}

func TestConnect_OnlyVersion2FollowsRoutes(t *testing.T) {
	for version, valid := range map[uint8]bool{WireVersion: false, WireVersion2: true} {
		frame := (&Connect{Version: version, Flags: ConnectFlagRoutes}).AppendFrame(nil)
		if err := new(Connect).Decode(frame[HeaderSize:]); (err == nil) != valid {
			t.Errorf("version %d: %v", version, err)
		}
	}
}

// FuzzDecodeRoutes checks that nothing panics, that what is accepted encodes to the same bytes, and that a valid route places every key.
func FuzzDecodeRoutes(f *testing.F) {
	for i, c := range frozenRoutes {
		_, body := encodeV2(c.value)
		f.Add(uint8(i), body)
	}
	f.Fuzz(func(t *testing.T, kind uint8, body []byte) {
		m := emptyLike(frozenRoutes[int(kind)%len(frozenRoutes)].value)
		if err := m.Decode(body); err != nil {
			if !errors.Is(err, CodeMalformedPayload) {
				t.Fatal(err)
			}
			return
		}
		if _, again := encodeV2(m); !bytes.Equal(again, body) {
			t.Fatalf("%T: %x encodes again as %x", m, body, again)
		}
		if set, ok := m.(*SetRoute); ok && set.Route.Validate() == nil {
			if _, _, ok := set.Route.Locate(set.Route.KeyPartition(body)); !ok {
				t.Fatalf("%+v has no partition for a key", set.Route)
			}
		}
	})
}
