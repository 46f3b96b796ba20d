package cli

import (
	"encoding/json"
	"testing"
)

func TestPayload_JSONSaysWhatWasCut(t *testing.T) {
	for want, p := range map[string]Payload{
		`"größer"`:                             {[]byte("größer"), false},
		`{"clipped":true,"text":"gr"}`:         {[]byte("größer")[:3], true},
		`{"base64":"/woA"}`:                    {[]byte{0xff, 0x0a, 0}, false},
		`{"base64":"/woAAQI=","clipped":true}`: {[]byte{0xff, 0x0a, 0, 1, 2}, true},
	} {
		if b, err := json.Marshal(p); err != nil || string(b) != want {
			t.Errorf("got %s, %v, want %s", b, err, want)
		}
	}
}
