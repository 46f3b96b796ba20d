package control

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

var mortard, mortarmq string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard, CLI: &mortarmq, Race: harness.Race})
}
