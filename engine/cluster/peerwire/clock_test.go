package peerwire

import (
	"encoding/hex"
	"errors"
	"reflect"
	"slices"
	"testing"
)

func TestClock_HasFrozenBytesAndAnExactLength(t *testing.T) {
	want := Clock{Sent: 1, Echo: 2, Host: 3, Broker: 4, ConfirmedAgo: -1, Steps: []ClockStep{{Ago: 5, Size: 6}}}
	b := AppendClock(nil, want)
	const frozen = "0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000004" +
		"ffffffffffffffff" + "01" + "0000000000000005" + "0000000000000006"
	if got := hex.EncodeToString(b); got != frozen {
		t.Errorf("encoded as %s", got)
	}
	if got, err := DecodeClock(b); !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("decoded as %+v, %v", got, err)
	}
	for n := range len(b) + 2 {
		if _, err := DecodeClock(append(b, 0)[:n]); errors.Is(err, ErrBody) == (n == len(b)) {
			t.Errorf("a body of %d bytes: %v", n, err)
		}
	}
}

func TestClock_RefusesInvalidSteps(t *testing.T) {
	most := slices.Repeat([]ClockStep{{Ago: 0, Size: 1}}, MaxClockSteps)
	if _, err := DecodeClock(AppendClock(nil, Clock{Steps: most})); err != nil {
		t.Errorf("%d steps: %v", len(most), err)
	}
	for name, steps := range map[string][]ClockStep{
		"too many":      append(most, most[0]),
		"in the future": {{Ago: -1, Size: 1}},
		"empty":         {{Ago: 1, Size: 0}},
		"backward":      {{Ago: 1, Size: -1}},
		"out of order":  {{Ago: 1, Size: 1}, {Ago: 2, Size: 1}},
	} {
		if _, err := DecodeClock(AppendClock(nil, Clock{Steps: steps})); !errors.Is(err, ErrBody) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
