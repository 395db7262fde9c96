package mysql

import (
	"testing"

	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/watchdog/state"
)

// TestSetSourcePassword checks that a replica that is refused after a password change reconnects with the new password,
// and keeps its other settings.
func TestSetSourcePassword(t *testing.T) {
	for _, p := range []*pair{&lab.pair, mariaPair(t)} {
		before := p.waitHealthy(t)
		for _, password := range []string{"it's another", replPassword} {
			p.source.mustExec(t, "ALTER USER repl@'%' IDENTIFIED BY "+quote.Literal(password))
			if err := p.replica.server.Reconnect(t.Context()); err != nil {
				t.Fatal(err)
			}
			waitFor(t, "the source to refuse its replica", func() bool {
				obs := p.replica.server.Observe(t.Context())
				return obs.Source() != nil && obs.Source().Receiver.Errno == 1045
			})
			c, err := p.replica.server.SourceConfig(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c.Password = secret.New(password)
			if err := p.replica.server.SetSourcePassword(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			after := p.waitHealthy(t)
			if was, is := before.Source(), after.Source(); is.Address() != was.Address() || is.User != was.User || is.AutoPosition != was.AutoPosition || is.Applier.Running != state.ThreadRunning {
				t.Errorf("the source was %+v, and is %+v", was, is)
			}
		}
	}
}
