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
	// portCheckTimeout is how long CheckPorts waits for the result of each check.
	portCheckTimeout = 5 * time.Second
	// portCheckPings is how many UDP pings are tried in turn, because a packet may get lost.
	portCheckPings = 3
)

var errNoResponse = errors.New("no response")

// postConnectError is an error that occurred after the TCP connection was established.
type postConnectError struct{ error }

// CheckPorts tests the gossip port at address (host:port) in the two ways that gossip uses it: with a full state
// exchange over TCP, and with a ping over UDP. node is the name of the expected member, or empty if it is unknown.
func (g *Gossip) CheckPorts(ctx context.Context, node, address string) []model.PortCheck {
	tcp := model.PortCheck{Port: model.PortGossip, Net: "tcp", Address: address}
	udp := model.PortCheck{Port: model.PortGossip, Net: "udp", Address: address}

	tcpResult := make(chan error, 1)
	udpResult := make(chan error, 1)
	err := g.runInBackground(
		func(list *memberlist.Memberlist) { tcpResult <- checkTCP(ctx, list, address) },
		func(list *memberlist.Memberlist) { udpResult <- checkUDP(ctx, list, node, address) },
	)
	if err != nil {
		tcp.Err = err.Error()
		udp.Err = err.Error()
		return []model.PortCheck{tcp, udp}
	}

	err = awaitPortCheck(ctx, tcpResult)
	tcp.Connected = err == nil || errors.As(err, new(postConnectError))
	if err != nil {
		tcp.Err = err.Error()
	}

	if err := awaitPortCheck(ctx, udpResult); err != nil {
		udp.Err = err.Error()
	}
	return []model.PortCheck{tcp, udp}
}

// runInBackground runs each call in its own goroutine, because memberlist's methods take no context and cannot be
// cancelled. [Gossip.Stop] waits for the goroutines.
func (g *Gossip) runInBackground(calls ...func(*memberlist.Memberlist)) error {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()

	list := g.lifecycle.list
	if g.lifecycle.stopped || list == nil {
		return errors.New("gossip is not running")
	}
	for _, call := range calls {
		g.wg.Go(func() { call(list) })
	}
	return nil
}

// awaitPortCheck waits for the result of a check. It returns errNoResponse on timeout or cancellation.
func awaitPortCheck(ctx context.Context, result <-chan error) error {
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return errNoResponse
	case <-time.After(portCheckTimeout):
		return errNoResponse
	}
}

// checkTCP joins the member at address, which performs a full state exchange over TCP. It returns a postConnectError
// if the connection was established but the exchange failed.
func checkTCP(ctx context.Context, list *memberlist.Memberlist, address string) error {
	addresses, err := resolveHostPort(ctx, address)
	if err != nil {
		return err
	}
	_, err = list.Join(addresses)
	if err == nil {
		return nil
	}

	// memberlist wraps the cause in several lines of text. Keep only what follows "failed to join ADDRESS: ".
	cause := strings.Join(strings.Fields(err.Error()), " ")
	if _, addressAndCause, found := strings.Cut(cause, "failed to join "); found {
		_, cause, _ = strings.Cut(addressAndCause, ": ")
	}

	if strings.Contains(cause, "dial ") {
		return errors.New(cause)
	}
	return postConnectError{errors.New(cause)}
}

// checkUDP pings the member at address until it responds, at most portCheckPings times.
func checkUDP(ctx context.Context, list *memberlist.Memberlist, node, address string) error {
	addresses, err := resolveHostPort(ctx, address)
	if err != nil {
		return err
	}
	target, err := net.ResolveUDPAddr("udp", addresses[0])
	if err != nil {
		return err
	}

	for range portCheckPings {
		_, err = list.Ping(node, target)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	if _, timedOut := errors.AsType[memberlist.NoPingResponseError](err); timedOut {
		return errNoResponse
	}
	return err
}
