package config

import (
	"strings"
	"testing"
)

func TestRack_IsShortPrintableText(t *testing.T) {
	for rack, valid := range map[string]bool{
		"": true, "eu-west-1a": true, "Halle 2/Süd": true, strings.Repeat("a", maxRackBytes): true,
		strings.Repeat("a", maxRackBytes+1): false, "a\n": false, " a": false, "a\x1bb": false, "\xff": false,
	} {
		c := Default()
		c.ListenClient, c.Rack = "127.0.0.1:7188", rack
		if err := c.Validate(); (err == nil) != valid || (err != nil && !strings.HasPrefix(err.Error(), "rack ")) {
			t.Errorf("%q: %v", rack, err)
		}
	}
}
