"""Reduces a workspace's rustdoc JSON to what users of its root crate can rely on, and compares two versions.

A type is known by its released path, wherever it is defined now. Aliases are expanded. Any other change of a
signature counts as a break, even the new name of a generic parameter. Not compared: the values of constants,
the auto traits of futures and of `impl Trait`, the methods of types without a public path, and the versions
of other crates whose types appear.

What is public only for the inner crates is left out, unless the earlier release has it: hidden members, and
trait implementations that mention a type or trait without a public path.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# A crate's name, and rustdoc's id within that crate.
Id = tuple[str, int]
# By subject. A set is what a user must supply, so it may shrink.
Facts = dict[str, str | set[str]]
# The types that `Self` and an alias's parameters stand for.
Scope = dict[str, str]

PRIVATE = "{private}"
ID_FIELDS = ("id", "items", "variants", "fields", "tuple")
TYPES = ("struct", "enum", "union", "trait")
UNSTABLE_TRAITS = ("Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone")


@dataclass
class Break:
    subject: str
    released: str
    current: str


def find_breaks(released: Facts, current: Facts) -> list[Break]:
    breaks = []
    for subject, before in sorted(released.items()):
        now = current.get(subject, "(gone)")
        if now != before and not (isinstance(now, set) and isinstance(before, set) and now < before):
            breaks.append(Break(subject, show(before), show(now)))
    return breaks


def show(fact: str | set[str]) -> str:
    return fact if isinstance(fact, str) else ", ".join(sorted(fact)) or "(none)"


def format_facts(facts: Facts) -> str:
    return "".join(
        f"{subject}\t{fact if isinstance(fact, str) else ' '.join(['set:', *sorted(fact)])}".rstrip() + "\n"
        for subject, fact in sorted(facts.items())
    )


def parse_facts(text: str) -> Facts:
    lines = (it.partition("\t") for it in text.splitlines() if not it.startswith("#"))
    return {subject: set(fact.split()[1:]) if fact.startswith("set:") else fact for subject, _, fact in lines}


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialised Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def bracketed(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def is_hidden(item: Json) -> bool:
    return any("doc(hidden)" in str(it) for it in item["attrs"])


def location(item: Json) -> str:
    span = item["span"]
    return f"{span['filename']}:{span['begin'][0]}" if span else "(generated)"


def mentioned_ids(value: Json) -> Iterator[Id]:
    if isinstance(value, tuple):
        yield value
    elif isinstance(value, dict | list):
        for it in value.values() if isinstance(value, dict) else value:
            yield from mentioned_ids(it)


class Workspace:
    """The items of several crates, joined by the paths of their definitions. Rustdoc inlines none of them."""

    def __init__(self, files: Iterable[Path], root: str) -> None:
        crates = {it.stem: self.read(it) for it in sorted(files)}
        self.root: Id = (root, crates[root]["root"])
        paths = {(name, int(id)): it for name, crate in crates.items() for id, it in crate["paths"].items()}
        self.definitions: dict[Id, list[str]] = {id: it["path"] for id, it in paths.items()}
        defined = {(it["kind"], *it["path"]): id for id, it in paths.items() if it["crate_id"] == 0}
        self.imported = {
            id: defined.get((it["kind"], *it["path"]), id) for id, it in paths.items() if it["crate_id"] != 0
        }
        self.items: dict[Id, Json] = {
            (name, it["id"]): self.with_global_ids(it, name)
            for name, crate in crates.items()
            for it in crate["index"]
        }
        # By each type and trait in their headers. A type's own list lacks those of other crates.
        self.impls: dict[Id, list[Json]] = {}
        for item in self.items.values():
            if impl := item["inner"].get("impl"):
                for id in set(self.without_aliases([impl["for"], impl["trait"]])):
                    self.impls.setdefault(id, []).append(item)

    @staticmethod
    def read(file: Path) -> Json:
        crate = json.loads(file.read_bytes())
        local = (it for it in crate["index"].values() if it["crate_id"] == 0)
        return crate | {"index": [it for it in local if not it["inner"].get("impl", {}).get("blanket_impl")]}

    def with_global_ids(self, value: Json, crate: str, field: str = "") -> Json:
        if isinstance(value, dict):
            return {key: self.with_global_ids(it, crate, key) for key, it in value.items()}
        if isinstance(value, list):
            return [self.with_global_ids(it, crate, field) for it in value]
        if isinstance(value, int) and field in ID_FIELDS:
            return self.imported.get((crate, value), (crate, value))
        return value

    def without_aliases(self, types: Json) -> Iterator[Id]:
        for id in mentioned_ids(types):
            if id in self.items:
                alias = self.items[id]["inner"].get("type_alias")
                yield from self.without_aliases(alias["type"]) if alias else [id]


class Api:
    def __init__(self, workspace: Workspace, released: Facts | None = None) -> None:
        """Without an earlier release, all that is public counts, even if it is hidden."""
        self.workspace = workspace
        self.items = workspace.items
        self.released = released
        self.facts: Facts = {}
        # The paths and members that the earlier release lacks, each with its file and line.
        self.additions: dict[str, str] = {}

        # By kind and path, since a function and a module may share a name.
        exports = dict(self.walk(workspace.root, "", ()))
        self.names: dict[Id, str] = {}
        for kind, name in sorted(exports, key=lambda it: (it[1].count("::"), it[1])):
            id, declaration = exports[kind, name]
            if self.is_new(f"{kind} {name}"):
                self.additions[f"{kind} {name}"] = location(declaration)
                del exports[kind, name]
            else:
                self.names.setdefault(id, name)

        # Grows: a signature can mention a type that has no public path.
        self.pending = list(self.names)
        for (kind, name), (id, _) in exports.items():
            self.facts[f"{kind} {name}"] = f"is {self.name_of(id)}"
        for id in self.pending:
            if id in self.items:
                self.add_item(self.names[id], self.items[id], {})

    def is_new(self, subject: str) -> bool:
        return self.released is not None and subject not in self.released

    def admit_member(self, subject: str, member: Json, is_internal: bool = False) -> bool:
        """Whether the earlier release has the member. Otherwise it is an addition, unless it is hidden."""
        if not self.is_new(subject):
            return True
        if not is_internal and not is_hidden(member):
            self.additions[subject] = location(member)
        return False

    def walk(
        self, module: Id, prefix: str, parents: tuple[Id, ...]
    ) -> Iterator[tuple[tuple[str, str], tuple[Id, Json]]]:
        if module in parents:
            return
        _, content = tagged(self.items[module]["inner"])
        children = [self.items[it] for it in content.get("items", content.get("variants"))]
        # Globs first, because other names shadow theirs.
        for child in sorted(children, key=lambda it: not it["inner"].get("use", {}).get("is_glob")):
            use = child["inner"].get("use")
            id, name = (use["id"], use["name"]) if use else (child["id"], child["name"])
            kind = tagged(self.items[id]["inner"])[0] if id in self.items else "re-export"
            if use and use["is_glob"] and id in self.items:
                yield from self.walk(id, prefix, (*parents, module))
            elif id is not None:
                yield (kind, prefix + name), (id, child)
                if kind == "module":
                    yield from self.walk(id, f"{prefix}{name}::", (*parents, module))

    def name_of(self, id: Id) -> str:
        if id in self.items and id not in self.names:
            name = f"{PRIVATE}::{self.items[id]['name']}"
            if self.is_new(name):
                # As rustdoc shows a type that is `pub(crate)`.
                return PRIVATE
            self.names[id] = name
            self.pending.append(id)
        if id in self.items:
            return self.names[id]
        crate, *rest = self.workspace.definitions.get(id, [PRIVATE])
        # Other crates move their items between private modules, and Rust also from `std` to `core`.
        if crate not in ("std", "core", "alloc"):
            return "::".join([crate, *rest[-1:]])
        # Each collection has an `Iter` of its own.
        return "::".join(["std", *(rest if rest[0] == "collections" else [rest[0], rest[-1]])])

    def add_item(self, name: str, item: Json, scope: Scope, context: str = "") -> None:
        kind, it = tagged(item["inner"])
        generics = self.generics(it["generics"], scope) if "generics" in it else ""
        if kind == "function":
            self.facts[name] = self.function(it, scope) + generics + context
            if it["header"]["is_const"]:
                self.facts[f"{name} is const"] = "yes"
        elif kind in ("constant", "static", "assoc_const", "assoc_type", "type_alias"):
            bounds = self.bounds(it.get("bounds", []), scope)
            self.facts[name] = f"{kind}{generics} {bounds or self.type(it['type'], scope)}{context}"
        elif kind in TYPES:
            self.facts[name] = kind + generics
            for attribute in item["attrs"]:
                if tagged(attribute)[0] == "repr":
                    self.facts[f"{name} repr"] = json.dumps(attribute)
            self.add_members(name, item)
            for impl in self.workspace.impls.get(item["id"], []):
                self.add_impl(impl)

    def add_members(self, name: str, item: Json) -> None:
        kind, it = tagged(item["inner"])
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        if kind == "trait":
            self.add_trait(name, it)
        elif kind == "enum":
            variants = [self.items[id] for id in it["variants"]]
            if is_exhaustive:
                self.facts[f"{name} variants"] = ", ".join(variant["name"] for variant in variants)
            for variant in variants:
                discriminant = variant["inner"]["variant"]["discriminant"]
                path = f"{name}::{variant['name']}"
                if not self.admit_member(path, variant):
                    continue
                self.facts[path] = f"variant = {discriminant['value']}" if discriminant else "variant"
                self.add_members(path, variant)
        else:
            shape, content = tagged(it["kind"]) if "kind" in it else ("union", it)
            ids = content["fields"] if isinstance(content, dict) else content or []
            fields = [self.items[id] for id in ids if id is not None]
            has_private = None in ids or (isinstance(content, dict) and content["has_stripped_fields"])
            if is_exhaustive and not has_private and not self.is_new(f"{name} fields"):
                names = ", ".join(sorted(field["name"] for field in fields))
                self.facts[f"{name} fields"] = f"{shape}: {names}".rstrip()
            for field in fields:
                scope = {"Self": name.rpartition("::")[0] if kind == "variant" else name}
                if self.admit_member(subject := f"{name}.{field['name']}", field):
                    self.facts[subject] = self.type(field["inner"]["struct_field"], scope)

    def add_trait(self, name: str, trait: Json) -> None:
        required = set()
        for member in (self.items[id] for id in trait["items"]):
            if self.admit_member(subject := f"{name}::{member['name']}", member):
                self.add_item(subject, member, {})
            kind, it = tagged(member["inner"])
            if not it[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.add(member["name"])
        self.facts[f"{name} required items"] = required
        self.facts[f"{name} supertraits"] = self.bounds(trait["bounds"], {})
        if trait["is_dyn_compatible"]:
            self.facts[f"{name} is dyn compatible"] = "yes"
        if not trait["is_unsafe"]:
            self.facts[f"{name} is safe"] = "yes"

    def add_impl(self, item: Json) -> None:
        impl = item["inner"]["impl"]
        if impl["is_negative"]:
            return
        reached = len(self.pending)
        owner = self.type(impl["for"], {})
        scope = {"Self": owner}
        trait = impl["trait"] and self.path(impl["trait"], scope)
        subject = f"impl {trait} for {owner}" if trait else owner
        is_internal = is_hidden(item) or PRIVATE in subject
        if trait and (trait.endswith(UNSTABLE_TRAITS) or (is_internal and self.is_new(subject))):
            # An internal type must not be mistaken for a released one of the same name.
            while len(self.pending) > reached:
                del self.names[self.pending.pop()]
            return
        generics = self.generics(impl["generics"], scope)
        if trait:
            self.facts[subject] = f"impl{generics}"
        for member in (self.items[id] for id in impl["items"] if id in self.items):
            name = f"{subject}::{member['name']}"
            if "assoc_type" in member["inner"] if trait else self.admit_member(name, member, is_internal):
                self.add_item(name, member, scope, generics and f" in impl{generics}")

    def function(self, function: Json, scope: Scope) -> str:
        signature, header = function["sig"], function["header"]
        qualifiers = "".join(f"{it} " for it in ("async", "unsafe") if header[f"is_{it}"])
        abi = "" if header["abi"] == "Rust" else f"extern {json.dumps(header['abi'])} "
        inputs = [
            ("self: " if name == "self" else "") + self.type(it, scope) for name, it in signature["inputs"]
        ]
        return f"{qualifiers}{abi}fn({', '.join(inputs)}) -> {self.type(signature['output'], scope)}"

    def generics(self, generics: Json, scope: Scope) -> str:
        """The same whether a bound is written inline or after `where`."""
        parameters: list[str] = []
        bounds: set[str] = set()
        for parameter in generics["params"]:
            kind, it = tagged(parameter["kind"])
            name = parameter["name"]
            if kind == "const":
                parameters.append(f"const {name}: {self.type(it['type'], scope)}")
            elif not it.get("is_synthetic"):
                parameters.append(
                    f"{name} = {self.type(it['default'], scope)}" if it.get("default") else name
                )
                bounds.update(f"{name}: {self.bounds([one], scope)}" for one in it.get("bounds", []))
                bounds.update(f"{name}: {one}" for one in it.get("outlives", []))
        for kind, it in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                name = self.type(it["type"], scope)
                bounds.update(f"{name}: {self.bounds([one], scope)}" for one in it["bounds"])
            else:
                bounds.update(f"{it['lifetime']}: {one}" for one in it["outlives"])
        return bracketed(parameters) + (f" where {', '.join(sorted(bounds))}" if bounds else "")

    def bounds(self, bounds: Json, scope: Scope) -> str:
        def bound(kind: str, it: Json) -> str:
            if kind == "trait_bound":
                return ("?" if it["modifier"] == "maybe" else "") + self.path(it["trait"], scope)
            return str(it) if kind == "outlives" else f"use{bracketed(tagged(one)[1] for one in it)}"

        return " + ".join(sorted(bound(*tagged(it)) for it in bounds))

    def path(self, path: Json, scope: Scope) -> str:
        arguments = self.arguments(path["args"], scope)
        alias = self.items.get(path["id"], {}).get("inner", {}).get("type_alias")
        if not alias:
            return self.name_of(path["id"]) + bracketed(arguments)
        parameters = [it for it in alias["generics"]["params"] if "lifetime" not in it["kind"]]
        given = dict(
            zip((it["name"] for it in parameters), (it for it in arguments if it[0] != "'"), strict=False)
        )
        for it in parameters[len(given) :]:
            given[it["name"]] = self.type(it["kind"]["type"]["default"], given)
        return self.type(alias["type"], given)

    def arguments(self, arguments: Json, scope: Scope) -> list[str]:
        if not arguments:
            return []
        kind, it = tagged(arguments)
        if kind == "parenthesized":
            return [f"{self.type({'tuple': it['inputs']}, scope)} -> {self.type(it['output'], scope)}"]
        shown = [self.term(one, scope) for one in it["args"] if one != {"lifetime": "'_"}]
        for constraint in it["constraints"]:
            kind, binding = tagged(constraint["binding"])
            value = self.term(binding, scope) if kind == "equality" else self.bounds(binding, scope)
            shown.append(f"{constraint['name']} = {value}")
        return shown

    def term(self, term: Json, scope: Scope) -> str:
        kind, it = tagged(term)
        return self.type(it, scope) if kind == "type" else str(it["expr"] if isinstance(it, dict) else it)

    def type(self, type: Json, scope: Scope) -> str:
        kind, it = tagged(type or {"tuple": []})
        match kind:
            case "primitive" | "generic":
                return scope.get(it, str(it))
            case "resolved_path":
                return self.path(it, scope)
            case "tuple":
                return f"({''.join(f'{self.type(one, scope)}, ' for one in it).removesuffix(' ')})"
            case "slice":
                return f"[{self.type(it, scope)}]"
            case "array":
                return f"[{self.type(it['type'], scope)}; {it['len']}]"
            case "borrowed_ref" | "raw_pointer":
                sigil = "&" if kind == "borrowed_ref" else "*"
                lifetime = f"{it['lifetime']} " if it.get("lifetime") not in (None, "'_") else ""
                return f"{sigil}{lifetime}{'mut ' if it['is_mutable'] else ''}{self.type(it['type'], scope)}"
            case "impl_trait":
                return f"impl {self.bounds(it, scope)}"
            case "dyn_trait":
                traits = sorted(self.path(one["trait"], scope) for one in it["traits"])
                return f"dyn {' + '.join(traits + ([it['lifetime']] if it['lifetime'] else []))}"
            case "function_pointer":
                return self.function(it, scope)
            case "qualified_path":
                arguments = bracketed(self.arguments(it["args"], scope))
                return f"{self.type(it['self_type'], scope)}::{it['name']}{arguments}"
        raise ValueError(f"rustdoc has a kind of type that is unknown here: {kind}")
