package txn

import "github.com/mortarmq/mortarmq/engine/delivery/ledger"

// SplitRules returns where the rows of the transaction tables go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		transactionRule(pendingTable),
		transactionRule(outcomeTable),
		{Table: deadLetterTable, Kind: ledger.RewrittenByOwner, Rewrite: splitDeadLetterRows},
	}
}

func transactionRule(table ledger.TableID) ledger.SplitRule {
	return ledger.SplitRule{Table: table, Kind: ledger.FollowsPartition, TopicAt: 12, PartitionAt: 22}
}

// splitDeadLetterRows returns a new shard's rows of deadLetterTable.
//
// A manifest is divided like its transactions. Each receipt is divided in the same way, so a part of a manifest equals
// its receipt exactly if the whole did. Every new shard gets all of its parent's receipts, since any of them may get
// the dead-letter topic.
func splitDeadLetterRows(
	parent *ledger.Table, shard int, shardOf func(topic, partition uint16) int,
) (map[string][]byte, error) {
	rows := map[string][]byte{}
	for key, manifest := range parent.All() {
		parts, err := splitManifest(manifest, shardOf)
		if err != nil {
			return nil, err
		}
		for source, part := range parts { // the result does not depend on the order
			if key != string(manifestKey) {
				rows[string(receiptKey(source))] = part
			} else if source == shard {
				rows[key] = part
			}
		}
	}
	return rows, nil
}

// splitManifest returns a manifest for each shard that has some of the given manifest's transactions.
func splitManifest(manifest []byte, shardOf func(topic, partition uint16) int) (map[int][]byte, error) {
	if len(manifest) <= manifestHeaderLen {
		return nil, errMalformedRow
	}
	parts := map[int][]byte{}
	for entries := manifest[manifestHeaderLen:]; len(entries) > 0; {
		key, size := nextManifestEntry(entries)
		topic, partition, ok := transactionRule(pendingTable).PartitionOf(key)
		if !ok {
			return nil, errMalformedRow
		}
		shard := shardOf(topic, partition)
		if parts[shard] == nil {
			parts[shard] = append(parts[shard], manifest[:manifestHeaderLen]...)
		}
		parts[shard] = append(parts[shard], entries[:size]...)
		entries = entries[size:]
	}
	return parts, nil
}
