//! Follows CNAME chains (RFC 1034 §3.6.2).

use super::record::rtype;
use super::tree::{NameTree, TreeMatch, TreeNode};
use crate::dns::wire::name::Name;

/// The maximum number of CNAMEs in one answer. The resolver queries the last target itself.
pub const CNAME_CHAIN_MAX: usize = 8;

/// One CNAME in a chain.
#[derive(Debug)]
pub(crate) struct CnameLink<'t> {
    pub owner: Name,
    pub ttl_secs: u32,
    pub rdata: &'t [u8],
}

/// Where a CNAME chain ends.
#[derive(Debug)]
pub(crate) enum ChainEnd<'t> {
    /// The last target, whose name is given, is this node or matches it as a wildcard.
    Node(TreeNode<'t>, Name),
    /// The last target does not exist in the zone with this index.
    NxDomain(u32),
    /// The last target, whose name is given, is at or below the delegation at this node.
    Delegation(u32, Name),
    /// The last target, whose name is given, is below the DNAME at this node. The answer depends on the
    /// query, so it is built at query time.
    Dname(u32, Name),
    /// The answer ends with the last CNAME, because its target is outside our zones, the chain loops, or it
    /// has [`CNAME_CHAIN_MAX`] CNAMEs.
    Unresolved,
}

/// Follows up to [`CNAME_CHAIN_MAX`] CNAMEs from `node`, visiting each name once. Returns the chain and where
/// it ends.
pub(crate) fn follow_cnames<'t>(
    tree: &'t NameTree,
    node: TreeNode<'t>,
) -> (Vec<CnameLink<'t>>, ChainEnd<'t>) {
    let mut links: Vec<CnameLink<'t>> = Vec::new();
    let mut owner = Name::from_wire(node.name).expect("the names in the tree are valid");
    let mut current = node;
    loop {
        let (Some(set), Some(target)) = (current.rrset(rtype::CNAME), current.cname_target()) else {
            return (links, ChainEnd::Node(current, owner));
        };
        links.push(CnameLink { owner, ttl_secs: set.ttl_secs, rdata: set.first_rdata() });
        let looped = links.iter().any(|link| link.owner == target);
        if looped || links.len() == CNAME_CHAIN_MAX {
            return (links, ChainEnd::Unresolved);
        }
        current = match tree.resolve_name(target.as_wire()) {
            TreeMatch::Node(next) => tree.node(next),
            TreeMatch::Delegation(cut) => return (links, ChainEnd::Delegation(cut, target)),
            TreeMatch::NxDomain(zone) => return (links, ChainEnd::NxDomain(zone)),
            TreeMatch::Dname(dname) => return (links, ChainEnd::Dname(dname, target)),
            TreeMatch::OutOfZone => return (links, ChainEnd::Unresolved),
        };
        // The target matches the wildcard at which the chain started. A query for the target itself would
        // loop, so the chain ends here.
        if current.id == node.id {
            return (links, ChainEnd::Unresolved);
        }
        owner = target;
    }
}
