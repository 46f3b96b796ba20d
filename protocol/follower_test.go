package protocol

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

func followerPayload(m decoder) []byte {
	_, payload := encodeV2(m)
	return payload
}

var followerMessages = []decoder{
	&LocateResult{TopicID: 1, Incarnation: 2, Partitions: 3, Role: NodeIsolated, Addrs: []string{"a:1", "", "c:3"}},
	&UnsettledResult{Ranges: []UnsettledRange{{0, 1, 1}, {2, 5, 9}}},
	&MsgRef{SubscriptionID: 1, Partition: 2, Kind: RefDeliver, Referral: 3, OwnershipEpoch: 4, Sequence: 5, Count: 6, DeliveryID: 7},
	&Prefetched{SubscriptionID: 1, TopicID: 2, Partition: 3, Referral: 4, Count: 5, MessageBytes: 6},
	&Fetch{TopicID: 1, Start: FetchFromEnd, Accept: NodeIsolated},
}

func TestFollowerMessages_RoundTripAndRejectWrongLengths(t *testing.T) {
	for _, want := range followerMessages {
		payload, got := followerPayload(want), emptyLike(want)
		if err := got.Decode(payload); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("decoded %+v (%v), want %+v", got, err, want)
		}
		for _, bad := range [][]byte{payload[:len(payload)-1], append(payload, 0)} {
			if err := got.Decode(bad); !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T of %d bytes: %v", want, len(bad), err)
			}
		}
	}
}

func TestFollowerMessages_RejectInconsistentFields(t *testing.T) {
	sub := func(flags uint16) *Sub { return &Sub{Group: []byte("g"), Partition: AnyPartition, Flags: flags} }
	for _, m := range []decoder{
		&LocateResult{Role: NodeIsolated + 1}, &Fetch{Accept: NodeIsolated + 1},
		&UnsettledResult{Ranges: []UnsettledRange{{0, 2, 1}}}, &UnsettledResult{Ranges: []UnsettledRange{{0, 0, 1}}},
		&MsgRef{Kind: RefDeliver}, &MsgRef{Kind: RefEnd, Count: 1}, &MsgRef{Kind: RefEnd + 1},
		&Declare{Topic: []byte("t"), Flags: DeclareFlagLocate | DeclareFlagDelete}, sub(SubFlagFollower), sub(SubFlagRefs),
	} {
		if err := emptyLike(m).Decode(followerPayload(m)); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%+v: %v", m, err)
		}
	}
}

// Whatever decodes must encode to the same bytes.
func FuzzFollowerMessages(f *testing.F) {
	for _, m := range followerMessages {
		f.Add(followerPayload(m))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		for _, kind := range followerMessages {
			if m := emptyLike(kind); m.Decode(payload) == nil && !bytes.Equal(followerPayload(m), payload) {
				t.Errorf("%+v encodes differently", m)
			}
		}
	})
}
