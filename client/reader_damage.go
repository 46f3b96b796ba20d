package client

import "context"

// reportDamage makes the node that sent p verify the record at p.nextSequence, which the Reader could not decode. The
// node may have sent the record straight from a file without checking it, and would do so again. For a FETCH of a
// single record the node always reads the record, so it finds any corruption and has it repaired.
//
// The outcome is ignored: the Reader fails either way.
func (p *fetchedPage) reportDamage(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, followerTimeout)
	defer cancel()
	at, err := p.client.openReadConn(ctx, p.nodeAddr, p.fetcher.topic.Name)
	if err != nil {
		return
	}
	defer at.Close()
	defer context.AfterFunc(ctx, at.Close)()
	_, _ = at.fetch(p.cursor.Partition, p.nextSequence, 1)
}
