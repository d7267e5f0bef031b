%% Federation records a binding's path in the argument `x-bound-from`. If a client sets a malformed
%% value, the exchange's federation link crashes at every start.
%%
%% Invariant: bindings created by federation are accepted, including user-configured federation.
-module(backlot_bindings).
-behaviour(rabbit_channel_interceptor).
-export([remove_invalid/1, description/0, init/1, applies_to/0, intercept/3]).
-include("backlot_link.hrl").

%% Removes malformed bindings that predate the link or were created over HTTP.
remove_invalid(Exchange) ->
    [begin
         rabbit_log:warning("removing a binding with an invalid x-bound-from: ~0P", [It, 40]),
         rabbit_binding:remove(It, ?INTERNAL_USER)
     end || It <- rabbit_binding:list_for_source(Exchange), not is_sound(It#binding.args)].

description() -> [{description, <<"Refuses bindings that federation cannot read">>}].
init(_) -> none.
%% Interceptors receive all methods anyway. Listing one that `sharding` also lists would prevent
%% channels from opening.
applies_to() -> [].
intercept(Method, Content, _) ->
    case is_sound(arguments(Method)) of
        true -> {Method, Content};
        false -> rabbit_misc:amqp_error(precondition_failed, "x-bound-from is reserved", [], none)
    end.
arguments(#'queue.bind'{arguments = Arguments}) -> Arguments;
arguments(#'exchange.bind'{arguments = Arguments}) -> Arguments;
arguments(_) -> [].

is_sound(Arguments) -> lists:all(fun is_readable/1, Arguments).
is_readable({<<"x-bound-from">>, array, [{table, Last} | _]}) ->
    case rabbit_misc:table_lookup(Last, <<"hops">>) of {short, Hops} -> Hops > 0; _ -> false end;
is_readable({Name, _, _}) -> Name =/= <<"x-bound-from">>.
