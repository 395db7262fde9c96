# Add this to prometheus.yml. Sidecars listen on 127.0.0.1 by default, so set `http.listen:
# 0.0.0.0:7375` on each node.
scrape_configs:
  - job_name: resilver # the alert rules require this job name
    static_configs:
      - targets: [db1:7375, db2:7375, db3:7375]

rule_files:
  - resilver.rules.yml
