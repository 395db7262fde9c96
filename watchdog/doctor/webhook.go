package doctor

import "slices"

// checkWebhookCoverage warns if some nodes have a webhook and others do not. That happens, for example, if the webhook
// was configured by hand on each node and another node was added later.
func (f *Findings) checkWebhookCoverage(facts Facts) {
	nodes := map[bool][]string{facts.HasWebhook: {facts.Node}}
	for _, p := range facts.Peers {
		if p.Response != nil && p.Response.HasWebhook != nil {
			has := *p.Response.HasWebhook
			nodes[has] = append(nodes[has], p.Node)
		}
	}
	if len(nodes) < 2 {
		return
	}

	with := joinNames(slices.Sorted(slices.Values(nodes[true])))
	without := joinNames(slices.Sorted(slices.Values(nodes[false])))
	f.Warn("webhook-nodes", "there is no webhook on "+without+", so nothing is reported without "+with,
		"on "+without+", set notify.webhook_file and reload the sidecar, or configure all nodes with `resilver setup --renew --webhook-file FILE` (docs/notifications.md)")
}
