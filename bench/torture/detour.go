package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// detour leads what a node sends through this process, packet by packet, which hands it on late, and out of order if
// asked to. Answers come the usual way. The kernel's netem would do, but many kernels lack it; a proxy for connections
// could not reorder anything.
//
//	n1 ── route to n2 ──► tun of n1 ──► here: each packet waits ──► tun of n2 ──► n2
type detour struct {
	ends    map[netip.Addr]*tun
	reading sync.WaitGroup
}

// tun is a network device whose other end is this process.
type tun struct {
	file *os.File
	// delay is how late every packet is handed on, spread by how much more some are. In nanoseconds.
	delay, spread atomic.Int64
}

const (
	tunName = "detour"
	// lateMax bounds the packets of one node that wait; more are dropped, as by a router.
	lateMax = 4096
)

// newDetour makes a device in each namespace; "" is this process's own.
func newDetour(hosts map[string]string) (*detour, error) {
	d := &detour{ends: make(map[netip.Addr]*tun)}
	for host, namespace := range hosts {
		file, err := openTun(namespace)
		if err != nil {
			return nil, errors.Join(err, d.close())
		}
		d.ends[netip.MustParseAddr(host)] = &tun{file: file}
	}
	for _, end := range d.ends {
		d.reading.Go(func() { d.handOn(end) })
	}
	return d, nil
}

// openTun makes a device in a namespace. It is taken down with its file.
func openTun(namespace string) (file *os.File, err error) {
	err = inNamespace(namespace, func() error {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("/dev/net/tun: %w", err)
		}
		request, err := unix.NewIfreq(tunName)
		if err == nil {
			request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
			err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
		}
		// What comes by the detour has the address of one who is elsewhere.
		for _, of := range []string{"all", tunName} {
			err = errors.Join(err, os.WriteFile("/proc/sys/net/ipv4/conf/"+of+"/rp_filter", []byte("0"), 0))
		}
		if err != nil {
			return errors.Join(fmt.Errorf("making %s: %w", tunName, err), unix.Close(fd))
		}
		file = os.NewFile(uintptr(fd), "/dev/net/tun")
		return nil
	})
	if err != nil {
		return nil, err
	}
	up := []string{"ip", "link", "set", tunName, "up"}
	if namespace != "" {
		up = []string{"ip", "-n", namespace, "link", "set", tunName, "up"}
	}
	if err := run(up...); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// inNamespace does something in a network namespace; "" is this process's own.
func inNamespace(namespace string, do func() error) error {
	if namespace == "" {
		return do()
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for ever: a thread in another namespace must not run anything else, and ends with its goroutine
		ns, err := os.Open(namespaceDir + namespace)
		if err == nil {
			err = errors.Join(unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET), ns.Close())
		}
		if err == nil {
			err = do()
		}
		done <- err
	}()
	return <-done
}

// handOn takes what a node sends into its device to the receivers', until that is closed.
func (d *detour) handOn(from *tun) {
	type late struct {
		packet []byte
		to     *tun
		due    time.Time
	}
	waiting := make(chan late, lateMax)
	d.reading.Go(func() { // hands packets on in order, but for those that are spread
		for l := range waiting {
			time.Sleep(time.Until(l.due)) // the delay that is the fault
			if spread := from.spread.Load(); spread > 0 {
				time.AfterFunc(time.Duration(rand.Int64N(spread)), func() { l.to.file.Write(l.packet) })
				continue
			}
			l.to.file.Write(l.packet) // fails once all is over
		}
	})
	defer close(waiting)
	buffer := make([]byte, 1<<16)
	for {
		n, err := from.file.Read(buffer)
		if err != nil {
			return
		}
		const headerBytes, receiverAt = 20, 16 // of IPv4; the device also sees what IPv6 says to find neighbours
		if n < headerBytes || buffer[0]>>4 != 4 {
			continue
		}
		to := d.ends[netip.AddrFrom4([4]byte(buffer[receiverAt:headerBytes]))]
		if to == nil {
			continue
		}
		select {
		case waiting <- late{append([]byte(nil), buffer[:n]...), to, time.Now().Add(time.Duration(from.delay.Load()))}:
		default:
		}
	}
}

func (d *detour) close() error {
	var failed error
	for _, end := range d.ends {
		failed = errors.Join(failed, end.file.Close())
	}
	d.reading.Wait()
	return failed
}
