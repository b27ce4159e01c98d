"""A mypy plugin that checks `model_copy(update=…)` against the fields of the model.

pydantic does not validate an update, so a misspelt key would change nothing, silently. The plugin follows the
keys through local variables and the functions of the same module, and reports those that it cannot determine.
It checks the types of the values that are written in the call itself.

Use `type: ignore[computed-keys]` only if a wrong key would fail elsewhere, for example in a `getattr`.
"""

from collections.abc import Callable, Iterator
from functools import partial

from mypy import nodes
from mypy.checker import TypeChecker
from mypy.errorcodes import ErrorCode
from mypy.plugin import FunctionContext, MethodContext, Plugin
from mypy.types import Instance, Type, TypeVarType, get_proper_type

WRONG_UPDATE = ErrorCode("model-update", "Check that an update fits the model's fields", "General")
COMPUTED_KEYS = ErrorCode("computed-keys", "Check that the keys of an update are known", "General")

WRAPPERS = {
    "wdrip.models.change.transitions._update_change": "wdrip.models.change_state.change.Change",
    "wdrip.models.change.transitions._update_proxy_switch": (
        "wdrip.models.change_state.proxy_switch.ProxySwitch"
    ),
    "wdrip.planning.pools.disk_zones._in_zone": "wdrip.models.observation.workload.NodeCapacity",
    "wdrip.planning.pools.shrink.with_target": "wdrip.models.reconcile.decision.Target",
    "workflows.cluster.managed.ManagedCluster.update_record": "wdrip.models.cluster.record.ClusterRecord",
    "workflows.objects.search.ObjectsRun.show": "wdrip.models.objects.reports.ObjectsState",
}
"""Functions that pass their keyword arguments to `model_copy`, and the model. Their callers are checked."""


class ModelCopyPlugin(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        # mypy uses the second form if the receiver's type is a type variable, such as `Self`.
        if fullname.endswith((".model_copy", "model_copy of BaseModel")):
            return _check_copy
        return self.get_function_hook(fullname)

    def get_function_hook(self, fullname: str) -> Callable[[FunctionContext | MethodContext], Type] | None:
        return partial(self._check_wrapper, WRAPPERS[fullname]) if fullname in WRAPPERS else None

    def _check_wrapper(self, model_name: str, call: FunctionContext | MethodContext) -> Type:
        if (model := self.lookup_fully_qualified(model_name)) is None:
            call.api.fail(f"{model_name} does not exist; correct WRAPPERS in {__file__}", call.context)
        else:
            pairs = zip(call.arg_names[-1], call.args[-1], strict=True)
            update = nodes.DictExpr([(name and nodes.StrExpr(name), value) for name, value in pairs])
            _check_update(call, model.node, update)
        return call.default_return_type


def _check_copy(call: MethodContext) -> Type:
    if model := _find_model(call.type):
        for update in call.args[call.callee_arg_names.index("update")]:
            _check_update(call, model, update)
    return call.default_return_type


def _check_update(
    call: FunctionContext | MethodContext, model: nodes.TypeInfo, update: nodes.Expression
) -> None:
    checker, fields = call.api, _list_fields(model)
    for key in _KeyFinder(checker, checker.scope.top_level_function()).find(update):
        if key is None:
            problem = f'Cannot tell which fields of "{model.name}" are updated; write the keys as literals'
            checker.fail(problem, call.context, code=COMPUTED_KEYS)
        elif key not in fields:
            checker.fail(f'"{model.name}" has no field "{key}"', call.context, code=WRONG_UPDATE)
    for key, value in update.items if isinstance(update, nodes.DictExpr) else ():
        if (name := _literal(key)) in fields:
            expected = model[name].type
            actual = checker.get_expression_type(value, expected)
            problem = f'Incompatible type for field "{name}" of "{model.name}"'
            checker.check_subtype(actual, expected, value, problem, "got", "expected", code=WRONG_UPDATE)


class _KeyFinder:
    """Finds the keys that a dictionary in a function can have."""

    def __init__(self, checker: TypeChecker, function: nodes.FuncItem | None) -> None:
        self._checker, self._function = checker, function
        self._followed: set[nodes.Node] = set()

    def find(self, expression: nodes.Expression | None) -> Iterator[str | None]:
        """Yield each key, and None for one that is known only at run time."""
        match expression:
            case nodes.DictExpr(items=items):
                for key, value in items:
                    yield from self.find(value) if key is None else [_literal(key)]
            case (
                nodes.OpExpr(left=first, right=second)
                | nodes.ConditionalExpr(if_expr=first, else_expr=second)
            ):
                yield from self.find(first)
                yield from self.find(second)
            case nodes.NameExpr(kind=nodes.LDEF, node=nodes.Var() as variable) if self._function:
                yield from self._find_in_variable(variable)
            case nodes.CallExpr(callee=nodes.NameExpr(fullname="builtins.dict"), args=[source]):
                model = _find_model(self._checker.get_expression_type(source))
                yield from _list_fields(model) if model else [None]
            case nodes.CallExpr(callee=nodes.NameExpr(node=callee)):
                yield from self._find_in_results(callee)
            case nodes.CallExpr(callee=nodes.MemberExpr(expr=nodes.NameExpr(name="self"), name=name)):
                yield from self._find_in_results(self._function.info.get_method(name))
            case _:
                yield None

    def _find_in_variable(self, variable: nodes.Var) -> list[str | None]:
        if variable in self._followed:
            return []
        self._followed.add(variable)
        if any(argument.variable is variable for argument in self._function.arguments):
            return [] if self._function.fullname in WRAPPERS else [None]
        writes = [
            value
            for target, value in _list_writes(self._function)
            if getattr(target, "node", None) is variable
        ]
        return [key for value in writes for key in self.find(value)] if writes else [None]

    def _find_in_results(self, callee: nodes.Node | None) -> Iterator[str | None]:
        # mypy's cache does not have the bodies of other modules' functions.
        is_local = isinstance(callee, nodes.FuncDef) and callee.fullname.startswith(
            f"{self._checker.tree.fullname}."
        )
        if not is_local or callee is self._function:
            yield None
            return
        for statement in _walk(callee):
            if isinstance(statement, nodes.ReturnStmt):
                yield from _KeyFinder(self._checker, callee).find(statement.expr)


def _list_writes(function: nodes.FuncItem) -> Iterator[tuple[nodes.Expression, nodes.Expression | None]]:
    """Yield each target that the function writes to, and what it gets; None if that is unknown."""
    for statement in _walk(function):
        match statement:
            case nodes.AssignmentStmt(lvalues=[nodes.IndexExpr(base=target, index=key)], rvalue=value):
                yield target, nodes.DictExpr([(key, value)])
            case nodes.AssignmentStmt(lvalues=[target]) | nodes.OperatorAssignmentStmt(lvalue=target):
                yield target, statement.rvalue
            case nodes.ExpressionStmt(expr=nodes.CallExpr(callee=nodes.MemberExpr(expr=target))):
                yield target, None


def _walk(statement: nodes.Node) -> Iterator[nodes.Node]:
    """Yield a statement and all statements inside it."""
    yield statement
    for name in ("body", "bodies", "handlers", "else_body", "finally_body"):
        inner = getattr(statement, name, None) or []
        for child in inner if isinstance(inner, list) else [inner]:
            yield from _walk(child)


def _literal(key: nodes.Expression | None) -> str | None:
    return key.value if isinstance(key, nodes.StrExpr) else None


def _find_model(type_: Type) -> nodes.TypeInfo | None:
    type_ = get_proper_type(type_.upper_bound if isinstance(type_, TypeVarType) else type_)
    return (
        type_.type if isinstance(type_, Instance) and type_.type.has_base("pydantic.main.BaseModel") else None
    )


def _list_fields(model: nodes.TypeInfo) -> list[str]:
    """Return the fields that pydantic's own plugin has found, including inherited ones."""
    return list(model.metadata.get("pydantic-mypy-metadata", {}).get("fields", ()))


def plugin(_version: str) -> type[Plugin]:
    return ModelCopyPlugin
