package invocation

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial/dnstest"
)

func TestDial_TheErrorNamesALookupThatHangs(t *testing.T) {
	dnstest.Use(t, dnstest.Silent)
	_, err := (&Invocation{Server: dnstest.Name, Timeout: time.Second}).Dial(t.Context())
	want := "lookup " + dnstest.Name + ": no name server has responded; check this host's name servers"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatal(err)
	}
}

func TestBrokerError_DoesNotBlameTheFlagForTheClientsOwnTimeout(t *testing.T) {
	inv := &Invocation{Timeout: time.Minute}
	text := inv.BrokerError(fmt.Errorf("no response within 5s: %w", os.ErrDeadlineExceeded)).Error()
	if strings.Contains(text, "1m") || strings.Contains(text, "--timeout") {
		t.Fatal(text)
	}
}
