package delayline

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// openDevice creates a TUN device in the calling thread's namespace, and routes a prefix to it. The file has the
// device's name, and closing it removes the device.
func openDevice(prefix string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	name, err := createDevice(fd)
	if err == nil {
		err = configureDevice(name, prefix)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create a TUN device: %w", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// createDevice turns segmentation offload on. TCP then has Ethernet's segment size, but one read or write moves up to
// 64 KiB.
func createDevice(fd int) (name string, err error) {
	request, err := unix.NewIfreq("mortarbench%d")
	if err != nil {
		return "", err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return "", err
	}
	return request.Name(), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4)
}

func configureDevice(name, prefix string) error {
	// Without this setting, a device carries no packets from or to loopback addresses.
	if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+name+"/route_localnet", []byte("1"), 0); err != nil {
		return err
	}
	if err := runIP("link", "set", name, "txqueuelen", strconv.Itoa(maxPackets), "up"); err != nil {
		return err
	}
	return runIP("route", "add", prefix, "dev", name)
}

// runIP runs ip(8) in the calling thread's namespace.
func runIP(args ...string) error {
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}
