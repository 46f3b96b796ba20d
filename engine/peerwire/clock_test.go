package peerwire

import (
	"encoding/hex"
	"errors"
	"testing"
)

func TestClock_HasFrozenBytesAndAFixedLength(t *testing.T) {
	want := Clock{Sent: 1, Echo: 2, Host: 3, Broker: 4, ConfirmedAgo: -1}
	b := AppendClock(nil, want)
	const frozen = "0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000004" + "ffffffffffffffff"
	if got := hex.EncodeToString(b); got != frozen {
		t.Errorf("encoded as %s", got)
	}
	if got, err := DecodeClock(b); got != want || err != nil {
		t.Errorf("decoded as %+v, %v", got, err)
	}
	for n := range len(b) + 2 {
		if _, err := DecodeClock(append(b, 0)[:n]); errors.Is(err, ErrBody) == (n == len(b)) {
			t.Errorf("a body of %d bytes: %v", n, err)
		}
	}
}
