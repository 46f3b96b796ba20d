package headroom

import "testing"

func TestConnections_KernelMemoryOutlastsAMeasurement(t *testing.T) {
	g := newQuietGate(100 * mib)
	c := g.OpenConnections(3*mib, mib)
	expectAdmitted := func(when string, want int) {
		t.Helper()
		admitted := 0
		for ; !c.Full(); admitted++ {
			c.Add(1)
		}
		if admitted != want {
			t.Errorf("%s: %d admitted, want %d", when, admitted, want)
		}
	}
	expectAdmitted("at first", 25)
	g.Update(withFree(25 * mib))
	expectAdmitted("after their heap was measured", 0)
	c.Add(-2)
	expectAdmitted("after two have closed", 2)
	spacious := withFree(0)
	spacious.UnoccupiedBytes = 37 * mib
	g.Update(spacious)
	expectAdmitted("while the space for garbage is unused", 3)
	if g.OpenConnections(3*mib, mib).Full() {
		t.Error("another listener cannot admit its first connection")
	}
}
