package metadata

import (
	"strings"
	"testing"
)

func TestGroupSettings_ABadLimitGetsItsRange(t *testing.T) {
	for settings, want := range map[string]string{
		`{"shared":true,"max_in_flight":65536}`:         "is 65536: use 1 to 65535",
		`{"shared":true,"max_in_flight":-1}`:            "use 1 to 65535",
		`{"shared":true,"max_rate_per_minute":1.5}`:     "is 1.5: use 1 to 6000000",
		`{"shared":true,"max_rate_per_minute":6000001}`: "is 6000001: use 1 to 6000000",
		`{"max_in_flight":1}`:                           "only a shared group",
	} {
		if _, err := ParseGroupSettings([]byte(settings)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", settings, err, want)
		}
	}
	const largest = `{"max_in_flight":65535,"max_rate_per_minute":6000000,"shared":true}`
	if s, err := ParseGroupSettings([]byte(largest)); err != nil || string(s.AppendJSON(nil)) != largest {
		t.Errorf("got %+v, %v", s, err)
	}
}
