package harness

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// Move gives a stopped node new client and peer addresses for its next Launch, and writes them into the configuration
// files of the other nodes.
func (ns Nodes) Move(i int) error {
	ns[i].ClientAddr, ns[i].PeerAddr = LastingAddr(), LastingAddr()
	for other := range ns {
		ns.Join(other, nil)
		err := ns[other].EditConfig(func(config map[string]any) {
			peer := config["peers"].([]any)[i].(map[string]any)
			peer["addr"], peer["client_addr"] = ns[i].PeerAddr, ns[i].ClientAddr
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// EditConfig replaces the configuration file of a node that has been launched. The next Launch overwrites it.
func (n *Node) EditConfig(edit func(config map[string]any)) error {
	path := filepath.Clean(n.DataDir) + ".json"
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var config map[string]any
	if err := json.Unmarshal(text, &config); err != nil {
		return err
	}
	edit(config)
	if text, err = json.Marshal(config); err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
