"""Each oracle of the sequences accepts sound data, and finds planted errors."""

import random
import unittest
from types import SimpleNamespace

from bank import ACCOUNTS, OPENING, Bank, Transfer
from ledger import Commit, turns
from lists import Append, Lists
from sequence import Run


class Oracles(unittest.TestCase):
    def finds(self, words, violations):
        self.assertIn(words, next(violations, "nothing"))

    def test_bank(self):
        """Transfers 1 and 2 were made, and 3 has no answer."""
        bank = Bank()
        bank.made, bank.attempted = {1, 2}, {1, 2, 3}
        made = [Transfer(1, 0, 1, 10), Transfer(2, 0, 2, 10)]
        balances = dict.fromkeys(range(ACCOUNTS), OPENING) | {0: OPENING - 20, 1: OPENING + 10, 2: OPENING + 10}
        self.finds("nothing", bank.violations("db1", balances, made))
        with_third = balances | {3: OPENING - 1, 4: OPENING + 1}
        self.finds("nothing", bank.violations("db1", with_third, [*made, Transfer(3, 3, 4, 1)]))
        self.finds("no client", bank.violations("db1", with_third, [*made, Transfer(4, 3, 4, 1)]))
        self.finds("lost", bank.violations("db1", balances, made[:1]))
        self.finds("twice", bank.violations("db1", balances, [*made, made[0]]))
        self.finds("torn", bank.violations("db1", balances | {1: OPENING}, made))
        self.finds("torn", bank.violations("db1", {key: balances[key] for key in balances if key != 5}, made))
        bank.audits.append((ACCOUNTS * OPENING - 10, ACCOUNTS))
        self.finds("a part", bank.violations("db1", balances, made))

    def test_lists(self):
        """Items 1 and 2 follow each other, and 3 has no answer."""
        lists = Lists()
        lists.appends = {(7, 1): Append(0, 10), (7, 2): Append(20, 30), (7, 3): Append(5)}
        for words, items, reads in [
            ("nothing", [1, 2], [[], [1], [1, 2]]),
            ("nothing", [1, 2, 3], [[1, 2]]),
            ("lost", [1], []),
            ("lost", [], []),
            ("twice", [1, 2, 1], []),
            ("no client", [1, 2, 4], []),
            ("order", [2, 1], []),
            ("order", [1, 2], [[2]]),
            ("order", [1, 2], [[1, 3]]),
        ]:
            lists.reads = [(7, read) for read in reads]
            self.finds(words, lists.violations("db1", {7: items}))

    def test_turns(self):
        switchover = [Commit(1, "db1", 0, 1), Commit(2, "db2", 4, 5)]
        self.finds("nothing", turns(switchover))
        self.finds("nothing", turns([*switchover, Commit(3, "db1", 2, 6)]))
        self.finds("in turns", turns([*switchover, Commit(3, "db1", 6, 7)]))

    def test_a_seed_gives_the_same_order_and_each_kind_its_turn(self):
        def draw(seed):
            return Run.draw(SimpleNamespace(random=random.Random(seed), steps=30), range(15))

        self.assertEqual(draw(7), draw(7))
        self.assertNotEqual(draw(7), draw(8))
        self.assertEqual([sorted(draw(7)[:15]), sorted(draw(7)[15:])], [list(range(15))] * 2)
