package txn

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The tests run a real delivery loop. Package delivery imports this one, so they are in package txn_test.
const (
	MaxPending      = maxPendingTransactions
	KeptOutcomes    = maxStoredOutcomes
	OutcomeTable    = outcomeTable
	IDHeader        = batch.TransactionHeader
	AssumedCheckers = assumedConcurrentChecks
	MaxSilence      = maxProducerSilence
)

// OpenBytes returns what counts against the first journal's limit of pending bytes.
func (s *Service) OpenBytes() int { return s.managers[0].openBytes }

// IndexEntry returns an id in the first journal's list index, and IndexSorted how many of its entries are in order.
func (s *Service) IndexEntry(i int) protocol.TxID { return s.managers[0].listIndex.entries[i].id }
func (s *Service) IndexSorted() int               { return s.managers[0].listIndex.sortedLen }

// OnlyMessage decodes a batch of one message.
func OnlyMessage(b []byte) batch.Message {
	return (&pendingRow{value: append(make([]byte, pendingHeaderLen), b...)}).message()
}
