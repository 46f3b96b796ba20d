package control

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience turns a hang into a failure.
const patience = 3 * time.Minute

var mortard, mortarmq string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard, CLI: &mortarmq, Race: harness.Race})
}
