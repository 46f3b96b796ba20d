package kafka

// fileEnds has, for each partition whose last batches a connection sent from a file, the sequence after them.
//
// A consumer that asks for them again has probably found a wrong checksum. It gets an ordinary read, which verifies
// the file and reports the damage.
type fileEnds map[partitionKey]uint64

// maxFileEnds bounds a fileEnds, which would otherwise keep every partition that a connection has stopped reading.
const maxFileEnds = 4096

// allowFiles lets the reads of a planned response return file ranges, where the connection can send them.
func (c *conn) allowFiles() {
	f := &c.fetcher
	if !c.s.sendfile.Load() || !c.bareSocket() {
		return
	}
	for i := range f.parts {
		p := &f.parts[i]
		p.read.AllowFile = p.first >= f.fileEnds[p.key()]
	}
}

// noteFiles records what a finished response has in files.
func (c *conn) noteFiles() {
	f := &c.fetcher
	for i := range f.parts {
		switch p := &f.parts[i]; {
		case p.batches != nil && len(p.batches.files) > 0:
			if len(f.fileEnds) >= maxFileEnds {
				clear(f.fileEnds)
			}
			f.fileEnds[p.key()] = p.batches.fileEnd
		case p.batches != nil && p.read.From >= f.fileEnds[p.key()]:
			delete(f.fileEnds, p.key())
		}
	}
}
