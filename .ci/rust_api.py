"""Reduces a crate's rustdoc JSON to what other crates can rely on, and compares two versions of that.

A type is known by its released path, wherever it is defined now. Aliases are expanded. Any other change of a
signature counts as a break, even the new name of a generic parameter. Not compared: the values of constants,
the auto traits of futures and of `impl Trait`, the methods of types without a public path, and the versions
of other crates whose types appear.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# The types that `Self` and an alias's parameters stand for.
Scope = dict[str, str]

TYPES = ("struct", "enum", "union", "trait")
UNSTABLE_TRAITS = ("Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone")


@dataclass
class Break:
    subject: str
    released: str
    current: str


def find_breaks(released_json: Path, current_json: Path) -> list[Break]:
    released = Api(released_json)
    current = Api(current_json, released)
    breaks = []
    for subject, before in sorted(released.facts.items()):
        now = current.facts.get(subject, "(gone)")
        # A set is what a user must supply, so it may shrink.
        if now != before and not (isinstance(now, set) and isinstance(before, set) and now < before):
            breaks.append(Break(subject, show(before), show(now)))
    return breaks


def show(fact: str | set[str]) -> str:
    return fact if isinstance(fact, str) else ", ".join(sorted(fact)) or "(none)"


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialised Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def bracketed(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


class Api:
    def __init__(self, path: Path, released: "Api | None" = None) -> None:
        crate = json.loads(path.read_text())
        self.items: dict[int, Json] = {it["id"]: it for it in crate["index"].values() if it["crate_id"] == 0}
        self.definitions: dict[int, list[str]] = {int(id): it["path"] for id, it in crate["paths"].items()}
        # By kind and path, since a function and a module may share a name.
        self.exports = dict(self.walk(crate["root"], "", ()))
        self.names: dict[int, str] = {}
        for kind, name in sorted((released or self).exports, key=lambda it: (it[1].count("::"), it[1])):
            if (kind, name) in self.exports:
                self.names.setdefault(self.exports[kind, name], name)

        self.facts: dict[str, str | set[str]] = {}
        # Grows: a signature can mention a type that has no public path.
        self.pending = list(self.names)
        for (kind, name), id in self.exports.items():
            self.facts[f"{kind} {name}"] = f"is {self.name_of(id)}"
        for id in self.pending:
            if id in self.items:
                self.add_item(self.names[id], self.items[id], {})

    def walk(
        self, module: int, prefix: str, parents: tuple[int, ...]
    ) -> Iterator[tuple[tuple[str, str], int]]:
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
                yield (kind, prefix + name), id
                if kind == "module":
                    yield from self.walk(id, f"{prefix}{name}::", (*parents, module))

    def name_of(self, id: int) -> str:
        if id in self.items and id not in self.names:
            self.names[id] = f"{{private}}::{self.items[id]['name']}"
            self.pending.append(id)
        if id in self.items:
            return self.names[id]
        crate, *rest = self.definitions.get(id, ["{private}"])
        # Other crates move their items between private modules.
        return "::".join([crate, *(rest if crate in ("std", "core", "alloc") else rest[-1:])])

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
            for id in it.get("impls", it.get("implementations")):
                if id in self.items:
                    self.add_impl(self.items[id]["inner"]["impl"])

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
                self.facts[path] = f"variant = {discriminant['value']}" if discriminant else "variant"
                self.add_members(path, variant)
        else:
            shape, content = tagged(it["kind"]) if "kind" in it else ("union", it)
            ids = content["fields"] if isinstance(content, dict) else content or []
            fields = [self.items[id] for id in ids if id is not None]
            has_private = None in ids or (isinstance(content, dict) and content["has_stripped_fields"])
            if is_exhaustive and not has_private:
                self.facts[f"{name} fields"] = f"{shape}: {', '.join(sorted(f['name'] for f in fields))}"
            for field in fields:
                scope = {"Self": name.rpartition("::")[0] if kind == "variant" else name}
                self.facts[f"{name}.{field['name']}"] = self.type(field["inner"]["struct_field"], scope)

    def add_trait(self, name: str, trait: Json) -> None:
        required = set()
        for member in (self.items[id] for id in trait["items"]):
            self.add_item(f"{name}::{member['name']}", member, {})
            kind, it = tagged(member["inner"])
            if not it[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.add(member["name"])
        self.facts[f"{name} required items"] = required
        self.facts[f"{name} supertraits"] = self.bounds(trait["bounds"], {})
        if trait["is_dyn_compatible"]:
            self.facts[f"{name} is dyn compatible"] = "yes"
        if not trait["is_unsafe"]:
            self.facts[f"{name} is safe"] = "yes"

    def add_impl(self, impl: Json) -> None:
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        subject = self.type(impl["for"], {})
        scope = {"Self": subject}
        generics = self.generics(impl["generics"], scope)
        members = [self.items[id] for id in impl["items"] if id in self.items]
        if impl["trait"]:
            trait = self.path(impl["trait"], scope)
            if trait.endswith(UNSTABLE_TRAITS):
                return
            subject = f"impl {trait} for {subject}"
            self.facts[subject] = f"impl{generics}"
            members = [it for it in members if "assoc_type" in it["inner"]]
        for member in members:
            self.add_item(f"{subject}::{member['name']}", member, scope, generics and f" in impl{generics}")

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
