package client

import "context"

// reportDamage makes the node that sent p verify the record at p.next, which the Reader could not decode. The node may
// have sent it from a file without reading it, and would send it that way again. A FETCH of a single record is always
// read, so the node finds any damage and has it repaired.
//
// The outcome is ignored: the Reader fails either way.
func (p *page) reportDamage(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, followerTimeout)
	defer cancel()
	at, err := p.client.openReadLink(ctx, p.nodeAddr, p.fetcher.topic.Name)
	if err != nil {
		return
	}
	defer at.Close()
	defer context.AfterFunc(ctx, at.Close)()
	_, _ = at.fetch(p.cursor.Partition, p.next, 1)
}
