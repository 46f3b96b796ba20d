package gateway

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/budget"
)

func TestUpload_RequestsThatNeverArriveLeaveMostOfTheBudget(t *testing.T) {
	const length = 1 << 20
	m, whole := NewMemory(nil, budget.Fixed), 0
	for range maxUploadBytes / length {
		if u := m.NewUpload(length); u.ChargeWhole() {
			whole++
		}
	}
	if want := maxUploadBytes / wholeDivisor / length; whole != want {
		t.Errorf("%d requests were charged whole, want %d", whole, want)
	}
	u, received := m.NewUpload(length), 0
	for n := u.NextPiece(); n > 0; n = u.NextPiece() {
		received += n
	}
	if received != length {
		t.Errorf("another request got %d bytes in pieces", received)
	}
}
