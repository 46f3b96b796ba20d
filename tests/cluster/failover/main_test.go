package failover

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check
