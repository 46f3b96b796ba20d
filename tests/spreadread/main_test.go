package spreadread

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

const topic = spreadtest.Topic

var mortard string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard, Race: harness.Race})
}

type rig struct{ *spreadtest.Rig }

func newRig(t *testing.T, o harness.GroupsOptions, partitions ...int) *rig {
	o.Binary = mortard
	return &rig{spreadtest.New(t, o, partitions...)}
}
