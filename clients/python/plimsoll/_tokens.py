"""The newest token of each cluster. schemas/token.md has the formats, and the rule for combining lists."""

import base64
import re

# Stands for a malformed or missing token. It sorts last, and a read with it is a strong one.
UNKNOWN = "a" + "_" * 27

_CLUSTERS_MAX = 8
_TOKEN = re.compile(r"a[A-Za-z0-9_-]{27}")
_LIST = re.compile(rf"[bc](\.{_TOKEN.pattern}){{0,{_CLUSTERS_MAX}}}")


def order(token: str) -> bytes:
    return base64.urlsafe_b64decode(token[1:] + "=")[8:16] if token else b""


def _cluster(token: str) -> bytes:
    return base64.urlsafe_b64decode(token[1:] + "=")[:4]


class Tokens:
    def __init__(self) -> None:
        # Older tokens stay, because the newest may turn out to be forged.
        self._all: set[str] = set()
        # A cluster that is not listed may have writes, so an older token must not fill its place.
        self._is_partial = False
        self._has_unknown = False

    def __str__(self) -> str:
        newest = self._newest()
        if self._has_unknown or (self._is_partial and not newest):
            return UNKNOWN
        return ".".join(["c" if self._is_partial else "b", *newest] if self._is_partial or newest[1:] else newest)

    def entry(self, like: str) -> str:
        """The newest token of the cluster that `like` is from. The placeholder if only others have one."""
        text = str(self)
        if not like or text in ("", UNKNOWN):
            return UNKNOWN if "." in text else text
        return next((one for one in self._newest() if _cluster(one) == _cluster(like)), UNKNOWN)

    def add(self, header: str) -> None:
        """Takes untrusted tokens and lists, separated by commas."""
        received = Tokens()
        for text in filter(None, map(str.strip, header.split(","))):
            entries = text.split(".")[1:] if _LIST.fullmatch(text) else [text if _TOKEN.fullmatch(text) else UNKNOWN]
            received._has_unknown |= UNKNOWN in entries
            if UNKNOWN not in entries:
                received._merge(entries, text[0] == "c")
                received._all = set(received._newest())
        self._has_unknown |= received._has_unknown
        self._merge(received._newest(), received._is_partial)

    def replace(self, unusable: str, fresh: str) -> None:
        """`fresh` covers all that `unusable` could stand for in its cluster."""
        if fresh == UNKNOWN or not _TOKEN.fullmatch(fresh):
            self._all.discard(unusable)
            return self.add(fresh)
        own = {one for one in self._all if _cluster(one) == _cluster(fresh)}
        if unusable == UNKNOWN and self._has_unknown:
            # The placeholder may have stood for a write in any cluster.
            self._all, self._is_partial, self._has_unknown = set(own), True, False
        self._all = (self._all - own.intersection(unusable.split("."))) | {fresh}
        self._limit()

    def _merge(self, entries: list[str], is_partial: bool) -> None:
        ours, theirs = {*map(_cluster, self._all)}, {*map(_cluster, entries)}
        kept = (ours if self._is_partial else ours | theirs) & (theirs if is_partial else ours | theirs)
        self._all = {one for one in (*self._all, *entries) if _cluster(one) in kept}
        self._is_partial |= is_partial
        self._limit()

    def _limit(self) -> None:
        if dropped := {*map(_cluster, self._newest()[:-_CLUSTERS_MAX])}:
            self._all, self._is_partial = {one for one in self._all if _cluster(one) not in dropped}, True

    def _newest(self) -> list[str]:
        """One for each cluster, the oldest first."""
        newest = {_cluster(one): one for one in sorted(self._all, key=lambda one: (order(one), one))}
        return sorted(newest.values(), key=lambda one: (order(one), one))
