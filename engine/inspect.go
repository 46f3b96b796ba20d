package engine

// Shards returns the number of shards that the data directory has. Any goroutine.
func (e *Engine) Shards() int { return len(e.shards) }
