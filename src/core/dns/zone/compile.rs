//! Compiles a [`NameTree`] into [`CompiledZones`]: precomputes the answer for each name and type, once per
//! load.

use std::collections::{BTreeSet, HashMap};

use super::cname_chain::{self, ChainEnd, CnameLink};
use super::denial::{DenialChain, chain_members_by_zone};
use super::lookup::{
    AliasEnd, AliasId, AnyAnswer, CompiledNode, CompiledZones, DnameId, DnameRecord, NO_ZONE, NodeAnswer,
    PartialChain, TypeAnswer,
};
use super::precompiled::{
    AnswerTooLargeError, TemplateBuffers, TemplateBuilder, TemplateId, TemplateScope, TemplateStore,
};
use super::record::rtype;
use super::rrset_store::RrSet;
use super::tree::{
    NameList, NameOcclusion, NameTree, RrsetTooLargeError, SteeredName, TreeNode, TreeZone, ZoneRecords,
    additional_target,
};
use crate::dns::wire::name::{Name, is_wildcard, name_and_ancestors};
use crate::dns::wire::query::rcode;

/// The maximum number of names whose addresses go in the additional section, apart from required glue. More
/// would cost more than they help (CVE-2024-11187).
const ADDITIONAL_NAMES_MAX: usize = 13;
/// TTL of the HINFO record that answers ANY (RFC 8482).
pub(crate) const ANY_TTL_SECS: u32 = 3600;
/// RDATA of the HINFO record that answers ANY.
pub(crate) const ANY_RDATA: &[u8] = b"\x07RFC8482\0";

/// The maximum TTL in a dynamic zone's answers, in seconds. Key rollovers need to know how long caches keep
/// signatures.
pub(crate) const DYNAMIC_TTL_S_MAX: u32 = 86_400;

/// Which optional records go in the additional section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AdditionalRecords {
    /// The addresses of hosts that records point to, if they are in our zones.
    #[default]
    Addresses,
    /// None. Addresses appear only as glue in referrals.
    None,
}

impl CompiledZones {
    /// Fails if a response is too large for a DNS message.
    pub fn new(
        zones: Vec<ZoneRecords>,
        additional: AdditionalRecords,
    ) -> Result<CompiledZones, RrsetTooLargeError> {
        let tree = NameTree::new(zones)?;
        // Templates are overaligned, so growing their array would copy it. Unused capacity is never touched.
        let count = tree.nodes().map(estimate_template_count).sum::<usize>() + 2 * tree.zones.len() + 1;
        let mut templates = TemplateStore::with_capacity(count);
        let mut buffers = TemplateBuffers::default();

        let root = &[0];
        let mut any_builder =
            TemplateBuilder::new(&mut templates, &mut buffers, NO_ZONE, root, TemplateScope::Exact);
        any_builder.add_record(root, rtype::HINFO, ANY_TTL_SECS, ANY_RDATA);
        let any_template =
            any_builder.finish(0, true, false).expect("a single HINFO record fits in a message");

        let mut compiler = ZoneCompiler {
            tree: &tree,
            additional,
            zones: CompiledZones::empty(templates, any_template),
            buffers,
            negative: Vec::new(),
            referrals: HashMap::new(),
            dnames: HashMap::new(),
        };
        compiler.zones.nodes.reserve_exact(tree.nodes().len());
        compiler.compile_all()?;

        let members = if tree.zones.iter().any(|zone| zone.denial_method.is_some()) {
            chain_members_by_zone(&tree)
        } else {
            Vec::new()
        };
        let zones = tree.zones.iter().zip(0..);
        compiler.zones.denials = zones
            .map(|(zone, zone_index)| {
                Some(DenialChain::new(&tree, zone_index, zone.denial_method?, &members[zone_index as usize]))
            })
            .collect();

        let ZoneCompiler { mut zones, negative, .. } = compiler;
        zones.negative = negative;
        // The rest of the tree is freed first, to lower the peak.
        let names = tree.into_names();
        zones.add_names(&names);
        Ok(zones.build_index(&names))
    }

    /// Gives each node its name. The nameless nodes come after those of the tree.
    fn add_names(&mut self, names: &NameList) {
        self.name_words.reserve_exact(names.iter().map(|name| name.len().div_ceil(8)).sum());
        for (node, name) in self.nodes.iter_mut().zip(names.iter()) {
            // There are fewer words than bytes, whose number the tree limits.
            node.name_offset = self.name_words.len() as u32;
            node.name_len = name.len() as u8;
            self.name_words.extend(name.chunks(8).map(|chunk| {
                let mut word = [0; 8];
                word[..chunk.len()].copy_from_slice(chunk);
                u64::from_le_bytes(word)
            }));
            self.labels_max = self.labels_max.max(name_and_ancestors(name).count() - 1);
        }
    }
}

/// Returns the number of templates that a name like `node` usually needs.
fn estimate_template_count(node: TreeNode<'_>) -> usize {
    // A CNAME has one for its own type, one for other types, and one for each of its target's types.
    node.rrsets.iter().map(|set| if set.rtype == rtype::CNAME { 4 } else { 1 }).sum()
}

struct ZoneCompiler<'t> {
    tree: &'t NameTree,
    additional: AdditionalRecords,
    zones: CompiledZones,
    buffers: TemplateBuffers,
    /// The NODATA and NXDOMAIN answers of each zone.
    negative: Vec<[TemplateId; 2]>,
    /// The referral for each delegation, by node.
    referrals: HashMap<u32, TemplateId>,
    /// The DNAME entry for each owner, by node.
    dnames: HashMap<u32, DnameId>,
}

impl<'t> ZoneCompiler<'t> {
    /// Compiles the negative answers of each zone, then every node.
    fn compile_all(&mut self) -> Result<(), RrsetTooLargeError> {
        let tree = self.tree;
        for (zone, zone_index) in tree.zones.iter().zip(0..) {
            let mut pair = [TemplateId(0); 2];
            for (id, code) in pair.iter_mut().zip([rcode::NOERROR, rcode::NXDOMAIN]) {
                let mut builder = TemplateBuilder::new(
                    &mut self.zones.templates,
                    &mut self.buffers,
                    zone_index,
                    zone.origin.as_wire(),
                    TemplateScope::Subtree,
                );
                add_negative_soa(&mut builder, zone, zone_index);
                *id = builder
                    .finish(code as u8, true, false)
                    .map_err(|_| RrsetTooLargeError::at(zone.origin.as_wire()))?;
            }
            self.negative.push(pair);
        }
        for node in tree.nodes() {
            self.compile_node(node).map_err(|_| RrsetTooLargeError::at(node.name))?;
        }
        for node in tree.nodes() {
            if let Some(wildcard) = node.wildcard.filter(|wildcard| tree.is_delegation(tree.node(*wildcard)))
            {
                self.compile_delegated_wildcard(node.id, wildcard)
                    .map_err(|_| RrsetTooLargeError::at(node.name))?;
            }
        }
        Ok(())
    }

    /// Adds a nameless node that answers for the names matched by a delegated wildcard, and links the
    /// wildcard's `parent` to it. A wildcard with NS records is a delegation only at its own name: the names
    /// that it matches get its records, including NS, as plain data. RFC 4592 §4.2 leaves this undefined;
    /// like NSD, this follows RFC 1034 §4.3.2 to the letter.
    fn compile_delegated_wildcard(&mut self, parent: u32, wildcard: u32) -> Result<(), AnswerTooLargeError> {
        if !matches!(self.zones.nodes[parent as usize].below, NodeAnswer::Wildcard(_)) {
            return Ok(());
        }
        let sets_start = self.zones.sets.len();
        let (fallback, any) = self.compile_authoritative_rrsets(self.tree.node(wildcard))?;
        self.zones.nodes[parent as usize].below = NodeAnswer::Wildcard(self.zones.nodes.len() as u32);
        self.push_node(sets_start, any, fallback, fallback)
    }

    /// Precompiles the answers to all query types for `node`, and the answer
    /// for nonexistent names below it.
    fn compile_node(&mut self, node: TreeNode<'t>) -> Result<(), AnswerTooLargeError> {
        let sets_start = self.zones.sets.len();
        let (fallback, any) = self.compile_rrsets(node)?;
        let dynamic = self.tree.zones[node.zone as usize].dynamic.map(NodeAnswer::Binding);
        let fallback = dynamic.unwrap_or(fallback);
        let below = match (node.occlusion, node.wildcard) {
            _ if dynamic.is_some() => fallback,
            (NameOcclusion::None, _) if self.tree.is_delegation(node) => fallback,
            (NameOcclusion::None, _) if node.rrset(rtype::DNAME).is_some() => {
                NodeAnswer::Dname(self.intern_dname(node))
            }
            (NameOcclusion::None, Some(wildcard)) => NodeAnswer::Wildcard(wildcard),
            (NameOcclusion::None, None) => NodeAnswer::Template(self.negative[node.zone as usize][1]),
            _ => fallback,
        };
        self.push_node(sets_start, any, fallback, below)
    }

    /// Appends the compiled lookup data for a node, without its name. Its per-type answers are those added from
    /// index `sets_start` on. `any` answers ANY queries, `fallback` answers other types, and `below` answers
    /// nonexistent names below it.
    fn push_node(
        &mut self,
        sets_start: usize,
        any: AnyAnswer,
        fallback: NodeAnswer,
        below: NodeAnswer,
    ) -> Result<(), AnswerTooLargeError> {
        // The node stores its first RRset inline, so remove it from the list.
        let placeholder = TypeAnswer { rtype: 0, answer: fallback };
        let first =
            if self.zones.sets.len() > sets_start { self.zones.sets.remove(sets_start) } else { placeholder };
        self.zones.nodes.push(CompiledNode {
            first,
            name_offset: 0,
            name_len: 0,
            any,
            extra_set_count: u16::try_from(self.zones.sets.len() - sets_start)?,
            sets_start: u32::try_from(sets_start)?,
            fallback,
            below,
        });
        Ok(())
    }

    /// Precompiles the answer for each RRset of `node`. Returns two more
    /// answers: the one for query types that the name lacks (such as NODATA or a referral), and the one for
    /// ANY.
    fn compile_rrsets(&mut self, node: TreeNode<'t>) -> Result<(NodeAnswer, AnyAnswer), AnswerTooLargeError> {
        match node.occlusion {
            NameOcclusion::Delegation(cut) => {
                return Ok((NodeAnswer::Template(self.compile_referral(cut)?), AnyAnswer::Fallback));
            }
            NameOcclusion::Dname(dname) => {
                let dname = self.intern_dname(self.tree.node(dname));
                return Ok((NodeAnswer::Dname(dname), AnyAnswer::Fallback));
            }
            NameOcclusion::None => {}
        }
        let nodata = NodeAnswer::Template(self.negative[node.zone as usize][0]);
        if self.tree.is_delegation(node) {
            let referral = NodeAnswer::Template(self.compile_referral(node.id)?);
            let ds = match node.rrset(rtype::DS) {
                Some(ds) => NodeAnswer::Template(self.compile_positive_answer(node, ds)?),
                None => nodata, // RFC 4035 §3.1.4.1: the parent answers DS queries.
            };
            self.add_answer(rtype::DS, ds);
            return Ok((referral, AnyAnswer::Fallback));
        }
        self.compile_authoritative_rrsets(node)
    }

    /// Treats `node` as authoritative data: not a delegation, and not occluded. Also returns the answer for
    /// types that it lacks, and the one for ANY.
    fn compile_authoritative_rrsets(
        &mut self,
        node: TreeNode<'t>,
    ) -> Result<(NodeAnswer, AnyAnswer), AnswerTooLargeError> {
        let nodata = NodeAnswer::Template(self.negative[node.zone as usize][0]);
        if node.cname_target().is_some() {
            let fallback = self.compile_cname(node)?;
            // RFC 4035 §2.5: RRSIG and NSEC may coexist with a CNAME, so queries for them do not follow it.
            self.add_answer(rtype::RRSIG, nodata);
            self.add_answer(rtype::NSEC, nodata);
            return Ok((fallback, AnyAnswer::Cname));
        }
        if let Some(alias) = node.steered.and_then(|steered| steered.alias) {
            // RFC 4035 §2.5: RRSIG and NSEC may also coexist with a service's CNAME.
            self.add_answer(rtype::RRSIG, nodata);
            self.add_answer(rtype::NSEC, nodata);
            return Ok((NodeAnswer::from_steered(alias), AnyAnswer::Fallback));
        }

        for set in node.rrsets.iter() {
            if set.rtype == rtype::DS && node.parent_ds.is_some() {
                continue; // RFC 4035 §2.4: a zone has no DS at its own apex; the parent zone's DS answers.
            }
            let template = self.compile_positive_answer(node, set)?;
            self.add_answer(set.rtype, NodeAnswer::Template(template));
        }
        if let Some(steered) = node.steered {
            for &(rtype, steered_kind) in &steered.types {
                self.add_answer(rtype, NodeAnswer::from_steered(steered_kind));
            }
        }

        if let Some((parent, ds)) = node.parent_ds {
            let answer = match (self.tree.find_occlusion_above(node.name), ds) {
                (Some(NameOcclusion::Delegation(cut)), _) => {
                    NodeAnswer::Template(self.compile_referral(cut)?)
                }
                (Some(NameOcclusion::Dname(dname)), _) => {
                    NodeAnswer::Dname(self.intern_dname(self.tree.node(dname)))
                }
                (_, Some(ds)) => NodeAnswer::Template(self.compile_positive_answer(node, ds)?),
                (_, None) => NodeAnswer::Template(self.negative[parent as usize][0]),
            };
            self.add_answer(rtype::DS, answer);
        }

        Ok((nodata, if node.is_empty() { AnyAnswer::Fallback } else { AnyAnswer::Hinfo }))
    }

    fn add_answer(&mut self, rtype: u16, answer: NodeAnswer) {
        self.zones.sets.push(TypeAnswer { rtype, answer });
    }

    /// For a wildcard, the template answers the names that it matches.
    fn start_template(&mut self, node: TreeNode<'t>) -> TemplateBuilder<'_> {
        let kind = if is_wildcard(node.name) { TemplateScope::Wildcard } else { TemplateScope::Exact };
        TemplateBuilder::new(&mut self.zones.templates, &mut self.buffers, node.zone, node.name, kind)
    }

    /// If additional records are enabled, includes the addresses of the hosts that the records point to.
    fn compile_positive_answer(
        &mut self,
        node: TreeNode<'t>,
        set: RrSet<'_>,
    ) -> Result<TemplateId, AnswerTooLargeError> {
        let tree = self.tree;
        let additional = self.additional;
        let mut builder = self.start_template(node);
        add_answer_rrset(&mut builder, tree, node, node.name, set);
        builder.start_additional();
        if additional == AdditionalRecords::Addresses {
            add_target_addresses(&mut builder, tree, node.name, set);
        }
        builder.finish(0, true, false)
    }

    /// Returns the referral for the delegation at node `cut`, compiling it on first use.
    fn compile_referral(&mut self, cut: u32) -> Result<TemplateId, AnswerTooLargeError> {
        if let Some(template) = self.referrals.get(&cut) {
            return Ok(*template);
        }
        let tree = self.tree;
        let node = tree.node(cut);
        let mut builder = TemplateBuilder::new(
            &mut self.zones.templates,
            &mut self.buffers,
            node.zone,
            node.name,
            TemplateScope::Subtree,
        );
        builder.start_authority();
        let has_glue = add_referral(&mut builder, tree, node);
        let template = builder.finish(0, false, has_glue)?;
        self.referrals.insert(cut, template);
        Ok(template)
    }

    /// Returns the ID of the DNAME at `node`, registering it on first use.
    fn intern_dname(&mut self, node: TreeNode<'t>) -> DnameId {
        let set = node.rrset(rtype::DNAME).expect("a node passed to `intern_dname` has a DNAME record");
        if let Some(id) = self.dnames.get(&node.id) {
            return *id;
        }
        let id = DnameId(self.zones.dnames.len() as u32);
        let owner: Box<[u8]> = node.name.into();
        let target = set.first_rdata().into();
        let ttl_secs = set.ttl_secs;
        self.zones.dnames.push(DnameRecord { zone: node.zone, owner, target, ttl_secs });
        self.dnames.insert(node.id, id);
        id
    }

    /// Precompiles the answers for a name that has a CNAME: one for each record type at the end of its CNAME
    /// chain. Returns the answer for all other types.
    fn compile_cname(&mut self, node: TreeNode<'t>) -> Result<NodeAnswer, AnswerTooLargeError> {
        let (links, end) = cname_chain::follow_cnames(self.tree, node);
        let tree = self.tree;
        let mut builder = self.start_template(node);
        add_cnames(&mut builder, &links[..1]);
        let first = builder.finish(0, true, false)?;
        self.add_answer(rtype::CNAME, NodeAnswer::Template(first));
        self.compile_cname_ds(node, &links, first, &end)?;

        let mut builder = self.start_template(node);
        add_cnames(&mut builder, &links);
        let (code, soa_zone) = match end {
            ChainEnd::Unresolved => return Ok(NodeAnswer::Template(builder.finish(0, true, false)?)),
            ChainEnd::Delegation(cut, _) => {
                builder.start_authority();
                let has_glue = add_referral(&mut builder, tree, tree.node(cut));
                return Ok(NodeAnswer::Template(builder.finish(0, true, has_glue)?));
            }
            // RFC 6604 §3: the RCODE is that of the last name.
            ChainEnd::NxDomain(zone) => (rcode::NXDOMAIN, zone),
            ChainEnd::Dname(dname, ref owner) => {
                let end = AliasEnd::Dname(self.intern_dname(tree.node(dname)));
                return Ok(match self.compile_partial_chain(node, &links, first, owner, end)? {
                    Some(alias) => NodeAnswer::Alias(alias),
                    None => NodeAnswer::Template(first),
                });
            }
            ChainEnd::Node(
                TreeNode { steered: Some(SteeredName { alias: Some(steered_kind), .. }), .. },
                ref owner,
            ) => {
                let alias =
                    self.compile_partial_chain(node, &links, first, owner, AliasEnd::Steered(*steered_kind))?;
                return Ok(alias.map_or(NodeAnswer::Template(first), NodeAnswer::Alias));
            }
            ChainEnd::Node(end, ref owner) => {
                for set in end.rrsets.iter().filter(|set| set.rtype != rtype::CNAME) {
                    let mut builder = self.start_template(node);
                    add_cnames(&mut builder, &links);
                    builder.set_zone(end.zone);
                    add_answer_rrset(&mut builder, tree, end, owner.as_wire(), set);
                    let template = builder.finish(0, true, false)?;
                    self.add_answer(set.rtype, NodeAnswer::Template(template));
                }
                if let Some(steered) = end.steered {
                    for &(rtype, steered_kind) in &steered.types {
                        let end = AliasEnd::Steered(steered_kind);
                        let alias = self
                            .compile_partial_chain(node, &links, first, owner, end)?
                            .ok_or(AnswerTooLargeError)?;
                        self.add_answer(rtype, NodeAnswer::Alias(alias));
                    }
                }

                builder = self.start_template(node);
                add_cnames(&mut builder, &links);
                (rcode::NOERROR, end.zone)
            }
        };

        add_negative_soa(&mut builder, &tree.zones[soa_zone as usize], soa_zone);
        Ok(NodeAnswer::Template(builder.finish(code as u8, true, false)?))
    }

    /// Compiles the answer to a DS query for `node` if its CNAME chain, `links`, ends at the apex of a child
    /// zone, where the data belongs to the parent (RFC 4035 §3.1.4.1). `first` is the precompiled answer with
    /// only the first CNAME.
    fn compile_cname_ds(
        &mut self,
        node: TreeNode<'t>,
        links: &[CnameLink<'_>],
        first: TemplateId,
        end: &ChainEnd<'t>,
    ) -> Result<(), AnswerTooLargeError> {
        let tree = self.tree;
        let (zone, ds, owner) = match end {
            ChainEnd::Delegation(cut, owner) if tree.node(*cut).name == owner.as_wire() => {
                let cut = tree.node(*cut);
                (cut.zone, cut.rrset(rtype::DS), owner)
            }
            ChainEnd::Node(TreeNode { parent_ds: Some((zone, ds)), .. }, owner) => (*zone, *ds, owner),
            _ => return Ok(()),
        };

        let occlusion =
            if let ChainEnd::Node(end, _) = end { tree.find_occlusion_above(end.name) } else { None };
        if let Some(NameOcclusion::Dname(dname)) = occlusion {
            let end = AliasEnd::Dname(self.intern_dname(tree.node(dname)));
            if let Some(alias) = self.compile_partial_chain(node, links, first, owner, end)? {
                self.add_answer(rtype::DS, NodeAnswer::Alias(alias));
            }
            return Ok(());
        }

        let mut builder = self.start_template(node);
        add_cnames(&mut builder, links);
        let mut has_glue = false;
        match (occlusion, ds) {
            (Some(NameOcclusion::Delegation(cut)), _) => {
                builder.start_authority();
                has_glue = add_referral(&mut builder, tree, tree.node(cut));
            }
            (_, Some(ds)) => add_rrset(&mut builder, owner.as_wire(), ds),
            (_, None) => add_negative_soa(&mut builder, &tree.zones[zone as usize], zone),
        }
        let template = builder.finish(0, true, has_glue)?;
        self.add_answer(rtype::DS, NodeAnswer::Template(template));
        Ok(())
    }

    /// Precompiles the CNAME chain `links` from `node`, whose `end` (a DNAME, or a name whose answer is
    /// chosen per client) is resolved at query time. `first` is the precompiled answer with only the first
    /// CNAME. Returns the chain's ID, or `None` if no compression pointer can reach the last CNAME target,
    /// `owner`.
    fn compile_partial_chain(
        &mut self,
        node: TreeNode<'t>,
        links: &[CnameLink<'_>],
        first: TemplateId,
        owner: &Name,
        end: AliasEnd,
    ) -> Result<Option<AliasId>, AnswerTooLargeError> {
        let mut builder = self.start_template(node);
        add_cnames(&mut builder, links);
        if !builder.can_point_to(owner.as_wire()) {
            return Ok(None);
        }
        let pointer = builder.pointer_to(owner.as_wire());
        let chain = builder.finish(0, true, false)?;
        let id = AliasId(self.zones.aliases.len() as u32);
        self.zones.aliases.push(PartialChain { chain, first, target_pointer: pointer, end });
        Ok(Some(id))
    }
}

fn add_cnames(builder: &mut TemplateBuilder<'_>, links: &[CnameLink<'_>]) {
    for link in links {
        builder.add_record(link.owner.as_wire(), rtype::CNAME, link.ttl_secs, link.rdata);
    }
}

/// Adds the SOA of a negative answer (RFC 2308 §3).
fn add_negative_soa(builder: &mut TemplateBuilder<'_>, zone: &TreeZone, zone_index: u32) {
    builder.start_authority();
    builder.set_zone(zone_index);
    builder.add_record(zone.origin.as_wire(), rtype::SOA, zone.negative_ttl_secs, &zone.soa);
    if zone.uses_managed_serial {
        builder.mark_serial_for_patching();
    }
}

/// In a zone with generated serials, marks a SOA record to get the current serial at query time.
fn add_answer_rrset(
    builder: &mut TemplateBuilder<'_>,
    tree: &NameTree,
    node: TreeNode<'_>,
    owner: &[u8],
    set: RrSet<'_>,
) {
    add_rrset(builder, owner, set);
    if set.rtype == rtype::SOA && tree.zones[node.zone as usize].uses_managed_serial {
        builder.mark_serial_for_patching();
    }
}

/// Adds the records under `owner`, with their RDATA unchanged.
fn add_rrset(builder: &mut TemplateBuilder<'_>, owner: &[u8], set: RrSet<'_>) {
    for rdata in set.rdatas() {
        builder.add_record(owner, set.rtype, set.ttl_secs, rdata);
    }
}

/// Adds the addresses of the hosts that `set` points to, if they are in our zones and not steered.
fn add_target_addresses(builder: &mut TemplateBuilder<'_>, tree: &NameTree, owner: &[u8], set: RrSet<'_>) {
    let mut seen: Vec<Name> = Vec::new();
    for name in set.rdatas().filter_map(|rdata| additional_target(owner, set.rtype, rdata)) {
        if seen.contains(&name) || seen.len() == ADDITIONAL_NAMES_MAX {
            continue;
        }
        add_host_addresses(builder, tree, &name);
        seen.push(name);
    }
}

/// Adds a delegation's NS records and glue. Returns whether any glue is required (RFC 9471 §2.1) and so must
/// not be omitted.
fn add_referral(builder: &mut TemplateBuilder<'_>, tree: &NameTree, cut: TreeNode<'_>) -> bool {
    let ns = cut.rrset(rtype::NS).expect("a delegation has NS records");
    builder.set_zone(cut.zone);
    add_rrset(builder, cut.name, ns);
    builder.start_additional();
    let hosts: BTreeSet<Name> =
        ns.rdatas().filter_map(|rdata| additional_target(cut.name, rtype::NS, rdata)).collect();
    let (in_domain, others): (Vec<_>, Vec<_>) =
        hosts.iter().partition(|host| name_and_ancestors(host.as_wire()).any(|name| name == cut.name));
    let add_glue = |has_glue, host| add_host_addresses(builder, tree, host) || has_glue;
    let has_glue = in_domain.into_iter().fold(false, add_glue);
    for host in others.into_iter().take(ADDITIONAL_NAMES_MAX) {
        add_host_addresses(builder, tree, host);
    }
    has_glue
}

/// Returns whether `host` has any addresses.
fn add_host_addresses(builder: &mut TemplateBuilder<'_>, tree: &NameTree, host: &Name) -> bool {
    let mut has_addresses = false;
    for set in tree.host_addresses(host.as_wire()) {
        add_rrset(builder, host.as_wire(), set);
        has_addresses = true;
    }
    has_addresses
}
