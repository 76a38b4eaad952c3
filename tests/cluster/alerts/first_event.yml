# Alerts that fire at the first event, also where their series begin with it. `promtool test rules` reads this.
rule_files: [../../../docs/alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'vt_coordinator_decisions_total{kind="primary.unprotected"}', values: '_x8 1x60'}
      - {series: 'vt_coordinator_failover_steps_total{trigger="switchover failed"}', values: '_x8 1x60'}
      - {series: 'vt_router_errors_total{class="lost"}', values: '_x8 12x60'}
      - {series: 'vt_coordinator_failover_steps_total{trigger="primary dead"}', values: '_x8 1x10 2x10 3x10 4x20'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="4.096"}', values: '_x8 0x60'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="8.192"}', values: '_x8 1x60'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="+Inf"}', values: '_x8 1x60'}
      - {series: 'vt_agent_serving{replica_set="main",instance="a1"}', values: '1x8 _x60'}
      - {series: 'vt_agent_serving{replica_set="main",instance="a2"}', values: '0x8 _x60'}
      - {series: 'vt_agent_serving{replica_set="other",instance="a3"}', values: '1x68'}
    alert_rule_test:
      - {eval_time: 4m, alertname: WritesUnprotected, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#writesunprotected'}}]}
      - {eval_time: 4m, alertname: SwitchoverTakenBack, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#switchovertakenback'}}]}
      - {eval_time: 4m, alertname: OutcomeUnknown, exp_alerts: [{exp_labels: {class: lost}, exp_annotations: {runbook: 'docs/monitoring.md#outcomeunknown'}}]}
      - {eval_time: 4m, alertname: FailoverSlow, exp_alerts: [{exp_labels: {phase: drain}, exp_annotations: {runbook: 'docs/monitoring.md#failoverslow'}}]}
      - {eval_time: 12m, alertname: FailoversRepeat, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#failoversrepeat'}}]}
      - {eval_time: 9m, alertname: NoPrimary, exp_alerts: [{exp_labels: {replica_set: main, severity: page}, exp_annotations: {runbook: 'docs/monitoring.md#noprimary'}}]}
      - {eval_time: 1m, alertname: NoPrimary, exp_alerts: []}
      - {eval_time: 1m, alertname: OutcomeUnknown, exp_alerts: []}
      - {eval_time: 8m, alertname: FailoversRepeat, exp_alerts: []}
  - interval: 15s
    input_series:
      - {series: 'vt_coordinator_decisions_total{kind="primary.unprotected"}', values: '0x8 1x60'}
      - {series: 'vt_coordinator_failover_steps_total{trigger="switchover failed"}', values: '0x8 1x60'}
      - {series: 'vt_router_errors_total{class="lost"}', values: '0x8 12x60'}
      - {series: 'vt_coordinator_failover_steps_total{trigger="primary dead"}', values: '0x8 1x10 2x10 3x10 4x20'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="4.096"}', values: '0x8 0x60'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="8.192"}', values: '0x8 1x60'}
      - {series: 'vt_coordinator_failover_phase_seconds_bucket{phase="drain",le="+Inf"}', values: '0x8 1x60'}
      - {series: 'vt_agent_serving{replica_set="main",instance="a1"}', values: '1x8 _x60'}
      - {series: 'vt_agent_serving{replica_set="main",instance="a2"}', values: '0x8 _x60'}
      - {series: 'vt_agent_serving{replica_set="other",instance="a3"}', values: '1x68'}
    alert_rule_test:
      - {eval_time: 4m, alertname: WritesUnprotected, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#writesunprotected'}}]}
      - {eval_time: 4m, alertname: SwitchoverTakenBack, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#switchovertakenback'}}]}
      - {eval_time: 4m, alertname: OutcomeUnknown, exp_alerts: [{exp_labels: {class: lost}, exp_annotations: {runbook: 'docs/monitoring.md#outcomeunknown'}}]}
      - {eval_time: 4m, alertname: FailoverSlow, exp_alerts: [{exp_labels: {phase: drain}, exp_annotations: {runbook: 'docs/monitoring.md#failoverslow'}}]}
      - {eval_time: 12m, alertname: FailoversRepeat, exp_alerts: [{exp_annotations: {runbook: 'docs/monitoring.md#failoversrepeat'}}]}
      - {eval_time: 9m, alertname: NoPrimary, exp_alerts: [{exp_labels: {replica_set: main, severity: page}, exp_annotations: {runbook: 'docs/monitoring.md#noprimary'}}]}
      - {eval_time: 1m, alertname: NoPrimary, exp_alerts: []}
      - {eval_time: 1m, alertname: OutcomeUnknown, exp_alerts: []}
      - {eval_time: 8m, alertname: FailoversRepeat, exp_alerts: []}
  - interval: 15s
    input_series:
      - {series: 'vt_agent_serving{replica_set="main",instance="a1"}', values: '0x60'}
      - {series: 'vt_agent_following{replica_set="main",instance="a1"}', values: '1x30 0x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: NoPrimary, exp_alerts: []}
      - {eval_time: 9m, alertname: NoPrimary, exp_alerts: [{exp_labels: {replica_set: main, severity: page}, exp_annotations: {runbook: 'docs/monitoring.md#noprimary'}}]}
