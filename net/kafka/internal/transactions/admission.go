package transactions

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// idBytes is the estimated memory of a transactional id, in the coordinator and in the ledger.
const idBytes = 768

// admitID reports whether m has a transactional id, or the broker has the memory to add it.
func admitID(memory *headroom.Account, m *kafkatxn.Machine, id string) bool {
	if _, _, exists := m.Describe(id); exists || m.IDs() >= kafkatxn.MaxIDs { // at the limit, it replaces another
		return true
	}
	memory.Set(int64(m.IDs())*idBytes, 0)
	return memory.Check(fmt.Sprintf("transactional id %q", id), idBytes) == nil
}
