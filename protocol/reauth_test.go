package protocol

import "testing"

func TestReauth_FrozenBytesAndBounds(t *testing.T) {
	frame := (&Reauth{Token: []byte("a.b")}).AppendFrame(nil)
	if string(frame) != "\x00\x00\x00\x06\x27\x00\x03a.b" {
		t.Fatalf("got %q", frame)
	}
	payload := append(frame[HeaderSize:], 0)
	for n := range len(payload) + 1 {
		var m Reauth
		if err := m.Decode(payload[:n]); (err == nil) != (n == 5) || (err == nil && string(m.Token) != "a.b") {
			t.Errorf("%d bytes: got %q, %v", n, m.Token, err)
		}
	}
	var result ReauthResult
	if err := result.Decode([]byte("\x00\x00\x00\x00\x00\x00\x01\x02more")); err != nil || result.LifetimeMs != 258 {
		t.Errorf("got %+v, %v", result, err)
	}
}
