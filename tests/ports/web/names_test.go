package web

import "testing"

func TestNames_TheBrokerListsTheDefaultAndAGivenName(t *testing.T) {
	t.Parallel()
	d := startBroker(t)
	runScript(t, "names.mjs", wsURL(d), "http://"+d.AdminAddr)
}
