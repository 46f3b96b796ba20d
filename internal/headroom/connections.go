package headroom

// SocketBytes is the live heap that an idle socket displaces. The kernel takes about 4 KiB for it, and so do 3 KiB of
// heap with their garbage.
const SocketBytes = 3 << 10

// ConnectionRefusal is the text for the client and the log if Connections is full.
const ConnectionRefusal = "not enough memory for another connection: close unused clients, or raise the broker's memory limit"

// Connections is the account of one listener's connections. The listener counts and logs its own refusals. A nil
// *Connections is never full.
type Connections struct {
	account                Account
	heapBytes, kernelBytes int64
}

// OpenConnections returns an account for connections that each take so much memory, or nil if g is nil. A container
// counts the kernel's part too, but no measurement shows it, so it stays reserved.
func (g *Gate) OpenConnections(heapBytes, kernelBytes int64) *Connections {
	if g == nil {
		return nil
	}
	return &Connections{account: Account{gate: g}, heapBytes: heapBytes, kernelBytes: kernelBytes}
}

// Full reports whether there is no memory for another connection.
func (c *Connections) Full() bool {
	if c == nil {
		return false
	}
	g := c.account.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	// Idle connections make little garbage, and a restart ends them, so they may also use the space for garbage.
	bytes := c.heapBytes + c.kernelBytes
	if c.account.fits(bytes) || bytes <= g.measured.UnoccupiedBytes-max(g.grownBytes, 0)-g.reserveBytes {
		return false
	}
	g.requestMeasurement() // memory that no account knows of may have been freed
	return true
}

// Add records n new connections, or closed ones if n is negative.
func (c *Connections) Add(n int64) {
	if c == nil {
		return
	}
	g := c.account.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	c.account.add(n * c.heapBytes)
	c.account.reserveBytes += n * c.kernelBytes
	g.reserveBytes += n * c.kernelBytes
}
