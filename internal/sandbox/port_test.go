package sandbox

import (
	"net"
	"runtime"
	"testing"
)

// A server that is stopped finds its port free again: nobody else was given it.
func TestClaim(t *testing.T) {
	t.Parallel()
	port, err := freePort(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, free := reservePort(port); free {
		t.Errorf("port %d is given away twice", port)
	}
	l, claimed, err := listenReserved(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	claimed.release()
	if claimed, free := reservePort(l.Addr().(*net.TCPAddr).Port); !free {
		t.Error("a claim that was released stays")
	} else {
		claimed.release()
	}
}

func TestRefusingProxyKeepsItsPort(t *testing.T) {
	t.Parallel()
	p, err := StartProxy(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	port := p.listener.Addr().(*net.TCPAddr).Port
	inherited, err := p.listener.(*net.TCPListener).File() // as by a child between fork and exec
	if err != nil {
		t.Fatal(err)
	}
	defer inherited.Close()
	if err := p.Refuse(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if _, free := reservePort(port); free {
		t.Error("another server can claim the port")
	}
	if err := p.Refuse(t.Context(), false); err != nil && runtime.GOOS == "linux" {
		t.Error(err)
	}
}
