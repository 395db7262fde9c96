package gossip

import (
	"context"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/model"
)

const (
	// portCheckTimeout is how long another sidecar may take to answer over TCP.
	portCheckTimeout = 5 * time.Second
	// portCheckPings are sent one after the other: a packet may get lost.
	portCheckPings = 3
)

// CheckPorts tries the ways to the gossip port at address, host:port, as gossip uses
// them: a full exchange over TCP, and a packet that must be answered. Node is the
// name of who is expected there, empty where that is not known.
func (g *Gossip) CheckPorts(ctx context.Context, node, address string) []model.PortCheck {
	tcp := model.PortCheck{Port: model.PortGossip, Net: "tcp", Address: address}
	udp := model.PortCheck{Port: model.PortGossip, Net: "udp", Address: address}
	exchanged, pinged := make(chan error, 1), make(chan error, 1)
	if err := g.runInBackground(func(list *memberlist.Memberlist) { exchanged <- checkTCP(ctx, list, address) },
		func(list *memberlist.Memberlist) { pinged <- checkUDP(ctx, list, node, address) }); err != nil {
		tcp.Err, udp.Err = err.Error(), err.Error()
		return []model.PortCheck{tcp, udp}
	}
	err := awaitPortCheck(ctx, exchanged)
	if tcp.Connected = err == nil || errors.As(err, new(postConnectError)); err != nil {
		tcp.Err = err.Error()
	}
	if err := awaitPortCheck(ctx, pinged); err != nil {
		udp.Err = err.Error()
	}
	return []model.PortCheck{tcp, udp}
}

// runInBackground runs what asks memberlist, which knows no context; Stop waits for it.
func (g *Gossip) runInBackground(asks ...func(*memberlist.Memberlist)) error {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()
	list := g.lifecycle.list
	if g.lifecycle.stopped || list == nil {
		return errors.New("gossip is not running")
	}
	for _, ask := range asks {
		g.wg.Go(func() { ask(list) })
	}
	return nil
}

var errNoResponse = errors.New("no response")

// postConnectError is what went wrong after a connection had come about.
type postConnectError struct{ error }

// awaitPortCheck waits for the outcome of a try.
func awaitPortCheck(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	case <-time.After(portCheckTimeout):
	}
	return errNoResponse
}

// checkTCP is what a sidecar does that looks for another. Memberlist wraps its
// errors in several lines.
func checkTCP(ctx context.Context, list *memberlist.Memberlist, address string) error {
	addresses, err := resolveHostPort(ctx, address)
	if err != nil {
		return err
	}
	if _, err = list.Join(addresses); err != nil {
		text := strings.Join(strings.Fields(err.Error()), " ")
		if _, why, found := strings.Cut(text, "failed to join "); found {
			_, text, _ = strings.Cut(why, ": ")
		}
		if strings.Contains(text, "dial ") {
			return errors.New(text)
		}
		return postConnectError{errors.New(text)}
	}
	return nil
}

func checkUDP(ctx context.Context, list *memberlist.Memberlist, node, address string) error {
	addresses, err := resolveHostPort(ctx, address)
	if err != nil {
		return err
	}
	to, err := net.ResolveUDPAddr("udp", addresses[0])
	if err != nil {
		return err
	}
	for range portCheckPings {
		if _, err = list.Ping(node, to); err == nil || ctx.Err() != nil {
			break
		}
	}
	if _, is := errors.AsType[memberlist.NoPingResponseError](err); is {
		return errNoResponse
	}
	return err
}
