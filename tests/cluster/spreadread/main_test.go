package spreadread

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

const topic = spreadtest.Topic

func TestMain(m *testing.M) { site.Main(m) }

type rig struct{ *spreadtest.Rig }

func newRig(t *testing.T, o harness.GroupsOptions, partitions ...int) *rig {
	return &rig{spreadtest.New(t, o, partitions...)}
}
