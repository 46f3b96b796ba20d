package systems

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/machine"
)

// rocketFreeBytes is the disk space that a default run of both RocketMQ brokers may fill.
const rocketFreeBytes = 30e9

// installers download a peer, once per process, and return its version.
var installers = map[string]func() (string, error){
	Kafka:      sync.OnceValues(jvmpeer.InstallKafka),
	viaJava:    sync.OnceValues(jvmpeer.InstallProducer),
	NATS:       sync.OnceValues(host.NATSServer.Install),
	NSQ:        sync.OnceValues(host.NSQServer.Install),
	Proxy:      sync.OnceValues(jvmpeer.InstallRocketGRPC),
	rocketName: sync.OnceValues(jvmpeer.InstallRocketMQ),
}

// Install installs a system's broker if it is a peer, and returns its version. The error says why it cannot run with
// its data in dir.
func Install(name string, o *host.Options, dir string) (version string, err error) {
	product, _, _ := strings.Cut(name, "-")
	switch free, err := machine.FreeBytes(dir); {
	case IsBase(name) && o.Base == "":
		return "", errors.New("no --base was given")
	case strings.HasPrefix(name, modelName):
		return "", checkModel(o.Model)
	case strings.HasSuffix(name, viaJava):
		_, err := installers[viaJava]()
		return "", err
	case name == RocketGRPC:
		_, err := installers[Proxy]()
		return "", err
	case strings.HasPrefix(name, Proxy):
		return installers[Proxy]()
	case installers[product] == nil:
		return "", nil
	case product == rocketName && err == nil && free < rocketFreeBytes:
		return "", fmt.Errorf("it needs %.0f GB free in %s", rocketFreeBytes/1e9, dir)
	}
	return installers[product]()
}

// checkModel refuses a binary that would measure the real disk under the model's name.
func checkModel(binary string) error {
	if binary == "" {
		return errors.New("no --model was given")
	}
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	for _, s := range info.Settings {
		if s.Key == "-tags" && slices.Contains(strings.Split(s.Value, ","), "modeldisk") {
			return nil
		}
	}
	return fmt.Errorf("%s was not built with the tag modeldisk: leave out --model, and make bench builds one", binary)
}
