package doctor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/memlimit"
)

func size(bytes int64) string { return cli.Bytes(uint64(max(bytes, 0))) }

// JudgeMemoryLimit checks the memory that a broker with default settings would get.
func JudgeMemoryLimit(h memlimit.Host, shards int) Finding {
	p := memlimit.New(h, memlimit.Settings{}, shards)
	f := Finding{Check: "memory_limit", Status: OK, Detail: fmt.Sprintf("%s from the %s: %s for each shard, %s for the heap",
		size(p.Limit), p.Source, size(p.ShardBytes), size(p.HeapBytes))}
	if problem, remedy := p.Warning(); problem != "" {
		f.Status, f.Detail, f.Remedy = Warning, problem, "To be safe under overload, "+remedy+"."
	}
	return f
}

// BrokerMemory is a running broker's report on its memory.
type BrokerMemory struct {
	Limit    int64  `json:"limit_bytes"`
	Resident int64  `json:"resident_bytes"`
	Warning  string `json:"warning"`
	Budgets  []struct {
		Name    string `json:"name"`
		Used    int64  `json:"used_bytes"`
		Limit   int64  `json:"limit_bytes"`
		Full    bool   `json:"full"`
		Waiting int    `json:"waiting"`
		Holder  string `json:"holder"`
		Held    int64  `json:"held_bytes"`
	} `json:"budgets"`
}

// Findings returns one finding for the broker, and one for each of its budgets.
func (m *BrokerMemory) Findings() []Finding {
	total := Finding{Check: "broker_memory", Status: OK, Detail: size(m.Resident) + " of " + size(m.Limit)}
	if m.Warning != "" {
		total.Status, total.Remedy = Warning, "The broker reports that "+m.Warning+"."
	}
	findings := []Finding{total}
	for _, b := range m.Budgets {
		f := Finding{Check: "budget_" + b.Name, Status: OK, Detail: size(b.Used) + " of " + size(b.Limit)}
		if b.Waiting > 0 {
			f.Detail += fmt.Sprintf("; waiting clients: %d", b.Waiting)
		}
		if b.Holder != "" {
			f.Detail += fmt.Sprintf("; %s holds %s", b.Holder, size(b.Held))
		}
		if b.Full {
			f.Status, f.Remedy = Warning, "Check the client that holds the most, or give the broker more memory."
		}
		findings = append(findings, f)
	}
	return findings
}
