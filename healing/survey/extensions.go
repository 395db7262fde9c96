package survey

import "resilver/watchdog"

// itsOwn asks whether the copy can be given what schema mysql says of this node
// alone.
func (g *gathering) itsOwn() {
	var err error
	switch {
	case g.f.Self.Reachable:
		_, err = g.s.Server.Own(g.ctx)
	case g.last == nil:
		return // nothing is known of it, and it is not rebuilt
	default:
		_, err = g.last.KnownOwn()
	}
	g.f.Own = watchdog.AnswerOf("", err)
}
