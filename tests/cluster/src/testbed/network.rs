//! One bridge, one network namespace per host, and partitions between them that drop packets without sending a reset.
//! The bridge is in this process's network namespace, where the clients run, and disappears with it.

use super::shell::{run, run_on};

/// The bridge's nftables table, with the sets of cut links. Packet loss comes first, in its own chain.
const RULES: &str = "table bridge bed {
    set cut { type ifname . ifname; }
    set deaf_to_clients { type ifname; }
    set mute_to_clients { type ifname; }
    chain loss { }
    chain between { type filter hook forward priority 0; iifname . oifname @cut drop; jump loss; }
    chain from_clients { type filter hook output priority 0; oifname @deaf_to_clients drop; }
    chain to_clients { type filter hook input priority 0; iifname @mute_to_clients drop; }
}";

/// The coordinators' gRPC port.
pub const GRPC_PORT: u16 = 15100;
/// The coordinators' metrics port.
pub const HTTP_PORT: u16 = 15101;

/// The IP address of a test host.
pub fn address(host: usize) -> String {
    format!("10.99.0.{}", host + 11)
}

/// The path of a host's network namespace.
pub fn namespace(host: usize) -> String {
    format!("/run/netns/m{host}")
}

/// Creates the bridge, its nftables rules, and the namespaces of `hosts` hosts.
pub fn make(hosts: usize) -> anyhow::Result<()> {
    run("ip link set lo up")?;
    run("ip link add br0 type bridge stp_state 0 forward_delay 0 mcast_snooping 0")?;
    run("ip address add 10.99.0.1/24 dev br0")?;
    run("ip link set br0 up")?;
    for host in 0..hosts {
        let address = address(host);
        run(&format!("ip netns add m{host}"))?;
        run(&format!(
            "ip link add m{host} type veth peer name eth0 netns m{host}"
        ))?;
        run(&format!("ip link set m{host} master br0 up"))?;
        run(&format!("ip -n m{host} link set lo up"))?;
        run(&format!("ip -n m{host} address add {address}/24 dev eth0"))?;
        run(&format!("ip -n m{host} link set eth0 up"))?;
    }
    run_on(RULES, "nft", &["-f", "-"])
}

/// Drops all packets from `from` to `to`.
pub fn cut(from: usize, to: usize) -> anyhow::Result<()> {
    run(&format!(
        "nft add element bridge bed cut {{ m{from} . m{to} }}"
    ))
}

/// Drops TCP packets from `from` to `to` whose source or destination port is `port`.
pub fn cut_port(from: usize, to: usize, port: u16) -> anyhow::Result<()> {
    for side in ["dport", "sport"] {
        run(&format!(
            "nft add rule bridge bed loss iifname m{from} oifname m{to} tcp {side} {port} drop"
        ))?;
    }
    Ok(())
}

/// Drops data that `from` sends to this port of `to`, but not empty TCP ACKs, which are shorter than any TLS packet.
pub fn cut_words(from: usize, to: usize, port: u16) -> anyhow::Result<()> {
    run(&format!(
        "nft add rule bridge bed loss iifname m{from} oifname m{to} ip length > 90 tcp dport {port} drop"
    ))
}

/// Drops packets from clients to the host.
pub fn cut_from_clients(host: usize) -> anyhow::Result<()> {
    run(&format!(
        "nft add element bridge bed deaf_to_clients {{ m{host} }}"
    ))
}

/// Drops packets from the host to clients.
pub fn cut_to_clients(host: usize) -> anyhow::Result<()> {
    run(&format!(
        "nft add element bridge bed mute_to_clients {{ m{host} }}"
    ))
}

/// Drops all packets to the host, from other hosts and from clients.
pub fn deafen(host: usize, hosts: usize) -> anyhow::Result<()> {
    others(host, hosts).try_for_each(|other| cut(other, host))?;
    cut_from_clients(host)
}

/// Drops all packets from the host.
pub fn mute(host: usize, hosts: usize) -> anyhow::Result<()> {
    others(host, hosts).try_for_each(|other| cut(host, other))?;
    cut_to_clients(host)
}

/// Drops all packets to and from the host.
pub fn isolate(host: usize, hosts: usize) -> anyhow::Result<()> {
    deafen(host, hosts)?;
    mute(host, hosts)
}

/// All hosts except `host`.
pub fn others(host: usize, hosts: usize) -> impl Iterator<Item = usize> {
    (0..hosts).filter(move |other| *other != host)
}

/// Takes the host's link down, like an unplugged cable, which both ends notice.
pub fn unplug(host: usize) -> anyhow::Result<()> {
    run(&format!("ip link set m{host} down"))
}

/// Drops this percentage of the packets between hosts.
pub fn lose(percent: u64) -> anyhow::Result<()> {
    run(&format!(
        "nft add rule bridge bed loss numgen random mod 100 < {percent} drop"
    ))
}

/// Limits the host's incoming traffic to `rate_kbit` kbit/s; excess packets are queued.
pub fn slow_down(host: usize, rate_kbit: u32) -> anyhow::Result<()> {
    run(&format!(
        "tc qdisc replace dev m{host} root tbf rate {rate_kbit}kbit burst 16kb latency 400ms"
    ))
}

/// Removes all network faults.
pub fn heal(hosts: usize) -> anyhow::Result<()> {
    run_on(
        "flush set bridge bed cut
         flush set bridge bed deaf_to_clients
         flush set bridge bed mute_to_clients
         flush chain bridge bed loss",
        "nft",
        &["-f", "-"],
    )?;
    for host in 0..hosts {
        run(&format!("ip link set m{host} up"))?;
        run(&format!("tc qdisc replace dev m{host} root noqueue"))?;
    }
    Ok(())
}
