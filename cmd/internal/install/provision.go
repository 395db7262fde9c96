package install

import (
	"context"
	"fmt"
)

// decideProvisioning has an empty server made a replica, where somebody wants that.
func (p *planner) decideProvisioning(primary string) (err error) {
	const later = "`sudo resilver install --provision`"
	if p.NoSystemd {
		p.Provision = false
		p.Notes = append(p.Notes, "this server is empty: once its sidecar is running, run `resilver rebuild --provision --follow` to make it a replica")
		return nil
	}
	if !p.Provision && p.ConfirmProvision != nil {
		if p.Provision, err = p.ConfirmProvision(primary); err != nil {
			return err
		}
	}
	if !p.Provision {
		p.Notes = append(p.Notes, fmt.Sprintf("this server is empty: run %s to make it a replica of %s", later, primary))
		return nil
	}
	p.Restart = true // nobody uses it yet
	p.Notes = append(p.Notes, rootPasswordNote(p.Node))
	return nil
}

// planJoin comes last, because it needs the sidecar. If resilver sets up replication, the sidecar needs no request.
func (p *planner) planJoin(context.Context) error {
	if !p.Provision || !p.Server.isNewReplica || p.setsUpReplication() {
		return nil
	}
	what := "make this server a replica"
	if p.peers.Primary != "" {
		what += " of " + p.peers.Primary
	}
	p.addChange(what+" by cloning another node", func(ctx context.Context) error { return p.Join(ctx, p.Config.Admin.Socket) })
	return nil
}

func rootPasswordNote(node string) string {
	return "the clone replaces the accounts on " + node + ", so root's password becomes the primary's; if /root/.my.cnf has the old one, update it"
}
